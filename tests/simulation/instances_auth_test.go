package simulation

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Rolling updates that change how instances authenticate each other. Neither excuses the loss of a lock, but the crash
// of a majority during the update does.
const (
	newCredentials feature = "new credentials"
	wrongSecret    feature = "wrong secret"
	// Beside newCredentials, the voters crash while the update is under way. With wrongSecret they always do.
	lostMajority feature = "lost majority"
)

// credentials are the options of an instance that concern authentication.
type credentials struct {
	secrets        []string
	allowPlaintext bool
}

var secretA, secretB = strings.Repeat("a", 32), strings.Repeat("b", 32)

// credentialSteps turn a secret on, rotate it and turn it off. Each step is one rolling update from the step before.
var credentialSteps = []credentials{
	{},
	{secrets: []string{secretA}, allowPlaintext: true},
	{secrets: []string{secretA}},
	{secrets: []string{secretA, secretB}},
	{secrets: []string{secretB}},
	{secrets: []string{secretB}, allowPlaintext: true},
	{},
}

// wrongSteps are updates whose new instances cannot connect to the old ones.
var wrongSteps = [][2]credentials{
	{{secrets: []string{secretA}}, {secrets: []string{secretB}}},
	{{}, {secrets: []string{secretA}}},
	{{secrets: []string{secretA}}, {}},
	{{secrets: []string{secretA}, allowPlaintext: true}, {secrets: []string{secretB}, allowPlaintext: true}},
}

// numCredentialChanges is the number of consecutive seeds that play each right and each wrong update once.
var numCredentialChanges = len(credentialSteps) - 1 + len(wrongSteps)

// credentialChange returns the update that a seed plays.
func credentialChange(seed uint64) (kind feature, from, to credentials) {
	i := int(seed % uint64(numCredentialChanges))
	if i < len(wrongSteps) {
		return wrongSecret, wrongSteps[i][0], wrongSteps[i][1]
	}
	i -= len(wrongSteps)
	return newCredentials, credentialSteps[i], credentialSteps[i+1]
}

func TestInstancesChangeTheirCredentials(t *testing.T) {
	besideSimulatedLogs(t)
	testenv.SkipSlow(t)
	simulate(t, numCredentialChanges, playInstances, func(seed uint64) *Plan {
		d := newDice(seed, "plan of new credentials")
		kind, _, _ := credentialChange(seed)
		p := &Plan{Seed: seed, Replicas: pick(d, 2, 3, 3, 5), Groups: 1, Election: time.Second, TTL: 10 * time.Second, Span: 150 * time.Second,
			Features: []feature{discovery, strictTier, fastTier, longHolds, kind}}
		isFirstRound := seed <= uint64(numCredentialChanges) // these seeds always run
		if isFirstRound || d.chance(.6) {
			p.Features = append(p.Features, lostMajority)
		}
		if d.chance(.5) {
			p.Features = append(p.Features, staysListed)
		}
		p.chooseNames(d)
		p.Events = []Event{{Kind: kind, At: 20 * time.Second, Seed: d.Uint64()}}
		return p
	})
}

// firstCredentials returns those of a plan's first instances.
func (p *Plan) firstCredentials() (c credentials) {
	if p.has(newCredentials) || p.has(wrongSecret) {
		_, c, _ = credentialChange(p.Seed)
	}
	return c
}

// changeCredentials replaces some of the pods, may crash the voters, and then replaces the rest.
func (w *fleet) changeCredentials(d dice, old []*pod) {
	_, _, next := credentialChange(w.Seed)
	w.note(func() { w.credentials = next })
	split := 1 + d.IntN(len(old)-1)
	w.replaceInTurn(d, old[:split])
	if w.has(lostMajority) {
		w.crashMajority(d, w.running(d))
		w.awaitHealth("after the loss of a majority during the update")
	}
	w.replaceInTurn(d, old[split:])
}

func (w *fleet) replaceInTurn(d dice, old []*pod) {
	for _, p := range old {
		added := w.add(d, 1)[0]
		if !w.await(2*maxAnswerAge, func() bool { return passesProbe(added) }) {
			w.surprise("the update has stalled at %s: %s", added.name, w.healthProblem())
			return
		}
		w.retire(d, w.take([]*pod{p}, 1))
	}
}

// deployWrongSecret starts pods that the old pods refuse, lets the old pods lose their majority, and undoes the update.
func (w *fleet) deployWrongSecret(d dice, old []*pod) {
	_, right, wrong := credentialChange(w.Seed)
	w.note(func() { w.credentials = wrong })
	added := w.add(d, pick(d, 1, 3, len(old)+1)) // enough for a quorum of their own
	expectStall := func(span time.Duration) {
		w.expectNoFounding("instances with other credentials were listed", func() {
			if w.await(span, func() bool { return slices.ContainsFunc(added, passesProbe) }) {
				w.surprise("an instance with a wrong secret has passed its probe")
			}
		})
	}
	expectStall(45 * time.Second) // longer than the probe waits for silent addresses

	defer w.finish(w.begin(crashVoters, "", "beside a wrong secret"), 0)
	w.crashMajority(d, old)
	expectStall(45 * time.Second)
	w.note(func() { w.credentials = right })
	w.retire(d, w.take(added, len(added)))
	w.awaitHealth("after the update was undone")
}

// crashMajority restarts most or all of the voters among the pods on empty directories. They keep their credentials.
func (w *fleet) crashMajority(d dice, pods []*pod) {
	defer w.finish(w.begin(crashVoters, "", ""), 0)
	voters := w.voters(pods)
	w.restartEmpty(d, w.take(voters, pick(d, len(voters)/2+1, len(voters))))
}

func (w *fleet) awaitHealth(when string) {
	pause(w.ctx, detectionTime*w.Election)
	if !w.await(w.instancesRecoveryTime()+stopTime, func() bool { return w.healthProblem() == "" }) {
		w.surprise("not healthy %s: %s", when, w.healthProblem())
	}
}

func passesProbe(p *pod) bool {
	response := httptest.NewRecorder()
	app.Ready(p.life.node).ServeHTTP(response, testenv.Local(httptest.NewRequest(http.MethodGet, "/ready", nil)))
	return response.Code == http.StatusOK
}
