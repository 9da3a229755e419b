package browsertest

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// promisedTicks is the number of seconds within which a page shows the present state or calls itself stale, with some slack.
const promisedTicks = 14

// An interception handles a request in place of the dashboard, which is next.
type interception func(w http.ResponseWriter, r *http.Request, next http.Handler)

// A faultyFront serves a dashboard of this process to a browser, with the faults that a test chooses.
type faultyFront struct {
	*browser
	node   *quorumlock.Node
	server *httptest.Server
	fault  atomic.Pointer[interception]
}

func openFaultyFront(t *testing.T) *faultyFront {
	path := browserPath(t)
	f := &faultyFront{node: testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1)}
	pages := dashboard.New(f.node, dashboard.Options{Authorize: func(_ *http.Request, a dashboard.Action) error {
		if a.By == "guest" {
			return errors.New("guests may only look")
		}
		return nil
	}})
	f.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fault := f.fault.Load(); fault != nil {
			(*fault)(w, r, pages)
			return
		}
		pages.ServeHTTP(w, r)
	}))
	t.Cleanup(f.server.Close)
	f.browser = startBrowser(t, path, f.server.URL+"/")
	return f
}

func (f *faultyFront) intercept(fault interception) { f.fault.Store(&fault) }

// soon waits for a condition that must hold within promisedTicks. As in watchAge, a timer in the page counts the seconds.
func (f *faultyFront) soon(condition string) {
	f.t.Helper()
	eval[bool](f.browser, `(() => {
		window.unmetTicks = 0;
		clearInterval(window.counting);
		window.counting = setInterval(() => (`+condition+`) ? clearInterval(counting) : unmetTicks++, 1000);
		return true;
	})()`)
	f.until(condition)
	require.Less(f.t, eval[int](f.browser, `unmetTicks`), promisedTicks, "seconds until %s", condition)
}

func (f *faultyFront) acquire(name string) *quorumlock.Hold {
	f.t.Helper()
	hold, err := f.node.Acquire(f.t.Context(), name)
	require.NoError(f.t, err)
	return hold
}

func mainSays(text string) string {
	return fmt.Sprintf(`document.querySelector("main").textContent.includes(%q)`, text)
}

const callsItselfStale = `document.body.classList.contains("stale")`

func TestStalledServerMakesAPageStaleOnlyWhileItLasts(t *testing.T) {
	f := openFaultyFront(t)
	f.look("cluster", "light", 390, 800)
	f.intercept(func(_ http.ResponseWriter, r *http.Request, _ http.Handler) { <-r.Context().Done() })
	f.soon(callsItselfStale)
	require.Regexp(t, `by replica 1\..*Next step: check that replica 1 is running`, eval[string](f.browser, `document.getElementById("late").innerText`))
	require.NotContains(t, eval[string](f.browser, `document.body.innerText`), "Healthy")
	f.fits("cluster")
	f.fault.Store(nil)
	f.soon("!" + callsItselfStale)
}

// Behind a proxy, one look may reach a stalled process. Its late answer must neither delay nor replace those of the others.
func TestLateAnswerHoldsNothingUp(t *testing.T) {
	f := openFaultyFront(t)
	f.look("locks", "light", 1200, 800)
	eval[bool](f.browser, `window.answers = 0, window.plain = fetch, window.fetch = (...a) => plain(...a).finally(() => answers++), true`)
	var looks atomic.Int32
	loaded, acquired, resume := make(chan struct{}), make(chan struct{}), make(chan struct{})
	f.intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.URL.Path != "/locks" {
			next.ServeHTTP(w, r)
			return
		}
		switch looks.Add(1) {
		case 1:
			old := httptest.NewRecorder()
			next.ServeHTTP(old, r)
			close(loaded)
			select {
			case <-resume:
				_, _ = old.Body.WriteTo(w)
			case <-r.Context().Done():
			}
		case 2:
			select {
			case <-acquired:
				next.ServeHTTP(w, r)
			case <-r.Context().Done():
			}
		default: // nothing may repair the page
			<-r.Context().Done()
		}
	})
	testenv.Eventually(t, "a look stalls", func() bool { return testenv.IsClosed(loaded) })
	f.acquire("invoice")
	close(acquired)
	f.soon(mainSays("invoice"))
	close(resume)
	f.until(`answers >= 3`) // the third gives up long after the first has come
	require.True(t, eval[bool](f.browser, mainSays("invoice")))
}

func (f *faultyFront) fillIn(details, by string) {
	f.t.Helper()
	f.run(chromedp.Click(details+" summary"), chromedp.SendKeys(details+" [name=by]", by), chromedp.SendKeys(details+" [name=reason]", "stuck"))
}

func TestRefusalStays(t *testing.T) {
	f := openFaultyFront(t)
	f.acquire("invoice")
	f.look("lock?name=invoice", "light", 1200, 800)
	f.fillIn("details.danger", "guest")
	f.run(chromedp.Click("details.danger button"), chromedp.WaitVisible("main [role=alert]"))
	f.until(`performance.now() > 11000`) // two looks would have passed, and the page would be stale
	require.True(t, eval[bool](f.browser, mainSays("guests may only look")))
	require.False(t, eval[bool](f.browser, callsItselfStale))
}

func TestDoubleClickSendsOneAction(t *testing.T) {
	f := openFaultyFront(t)
	f.acquire("invoice")
	f.look("lock?name=invoice", "light", 1200, 800)
	f.fillIn("details.danger", "ann")
	sent := eval[[]bool](f.browser, `(() => {
		const sent = [], button = document.querySelector("details.danger button");
		addEventListener("submit", e => sent.push(!e.defaultPrevented));
		button.click();
		button.click();
		return sent;
	})()`)
	require.Equal(t, []bool{true, false}, sent)
	f.await("main [role=status]")
	require.True(t, eval[bool](f.browser, mainSays("The hold was force-released")))
}

func TestLivePageMarksAGapAndReconnects(t *testing.T) {
	f := openFaultyFront(t)
	const isLive = `document.getElementById("status").textContent === "live"`
	gaps := func(n int) string { return fmt.Sprintf(`document.querySelectorAll("#feed .k-gap").length === %d`, n) }
	f.look("live", "light", 1200, 800)
	f.until(isLive)
	f.until(`performance.now() > 12000`)
	require.True(t, eval[bool](f.browser, gaps(0)), "a quiet stream is no gap")

	// The first new stream is refused, and the second stalls once it is live.
	var streams atomic.Int32
	f.intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if !strings.HasSuffix(r.URL.Path, "/events") {
			next.ServeHTTP(w, r)
			return
		}
		switch streams.Add(1) {
		case 1:
			http.Error(w, "starting", http.StatusServiceUnavailable)
		case 2:
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprint(w, "data: {\"kind\":\"synced\"}\n\n")
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		default:
			next.ServeHTTP(w, r)
		}
	})
	f.server.CloseClientConnections()
	f.until(gaps(1) + " && " + isLive)
	f.soon(gaps(2))
	f.until(isLive)

	const ordinary = "می\u200cخواهم/👩\u200d💻/山田\u3000太郎"
	f.acquire(ordinary + "/ad\u200dmin")
	f.await("#feed .name")
	require.Equal(t, ordinary+`/ad\u{200d}min`, eval[string](f.browser, `document.querySelector("#feed .name").textContent`))
}
