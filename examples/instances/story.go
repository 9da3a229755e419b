package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// A step is one thing that happens to the deployment.
type step struct {
	name        string
	do          func(context.Context, *deployment) error
	losesQuorum bool // the cluster is founded anew, so the survivors lose their locks
	rolls       bool // it is a rolling update
}

// listTTL is how long the last step caches the list.
const listTTL = 10 * time.Second

var (
	rollingUpdate = step{name: "rolling update", do: roll, rolls: true}

	fullStory = []step{
		scaleTo(1), scaleTo(12), scaleTo(2), scaleTo(0), scaleTo(5),
		rollingUpdate,
		{name: "stop all, then start all", do: recreate},
		{name: "kill -9 the singleton's instance", do: killSingleton},
		{name: "kill -9 three voters", do: killMajority, losesQuorum: true},
		{name: fmt.Sprintf("the same, with a list cached for %v", listTTL), do: killMajorityWithCachedList, losesQuorum: true},
	}
	shortStory = []step{scaleTo(3), rollingUpdate}
)

// scaleTo starts instances, or stops the oldest at once. Those are the likeliest to vote and to lead.
func scaleTo(n int) step {
	return step{name: fmt.Sprintf("scale to %d", n), do: func(ctx context.Context, d *deployment) error {
		if n > len(d.pods) {
			return d.start(n - len(d.pods))
		}
		return d.stop(ctx, d.pods[:len(d.pods)-n]...)
	}}
}

// roll replaces one instance after the other, with a surge of one: an old instance stops once the new one campaigns,
// which election.PreferNewest requires.
func roll(ctx context.Context, d *deployment) error {
	for _, old := range slices.Clone(d.pods) {
		if err := d.start(1); err != nil {
			return err
		}
		added := d.pods[len(d.pods)-1]
		campaigns := func() bool { return d.statusOf(added).Queued || d.history.latestHold(exporter).instance == added.ID }
		if err := d.await(ctx, "the new instance campaigns", campaigns); err != nil {
			return err
		}
		if err := d.stop(ctx, old); err != nil {
			return err
		}
	}
	return nil
}

func recreate(ctx context.Context, d *deployment) error {
	n := len(d.pods)
	if err := d.stop(ctx, d.pods...); err != nil {
		return err
	}
	return d.start(n)
}

func killAndReplace(ctx context.Context, d *deployment, pods ...*pod) error {
	if err := d.kill(ctx, pods...); err != nil {
		return err
	}
	return d.start(len(pods))
}

func killSingleton(ctx context.Context, d *deployment) error {
	return killAndReplace(ctx, d, d.started[d.history.latestHold(exporter).instance-1])
}

func killMajority(ctx context.Context, d *deployment) error {
	voters := d.voters()
	return killAndReplace(ctx, d, voters[:len(voters)/2+1]...)
}

// killMajorityWithCachedList has the list name the dead and lack their replacements for a while.
func killMajorityWithCachedList(ctx context.Context, d *deployment) error {
	d.cacheList(listTTL)
	return killMajority(ctx, d)
}

// play performs the steps and narrates them. It ends at the first step that fails.
func play(ctx context.Context, d *deployment, story []step, out io.Writer) error {
	cluster := ""
	for _, s := range story {
		fmt.Fprintf(out, "%-38s", s.name)
		r := stepResult{step: s, began: time.Now()}
		err := s.do(ctx, d)
		if err == nil {
			err = d.awaitResumption(ctx)
		}
		r.ended, r.resumed = time.Now(), err == nil
		d.history.addStep(r)
		if err != nil {
			fmt.Fprintln(out, "failed")
			return errors.Join(fmt.Errorf("%s: %w", s.name, err), d.diagnose(err))
		}
		fmt.Fprintf(out, "%5.1f s  %2d running, %d voting", r.ended.Sub(r.began).Seconds(), len(d.pods), len(d.voters()))
		if len(d.pods) > 0 && d.statusOf(d.pods[0]).Cluster != cluster {
			cluster = d.statusOf(d.pods[0]).Cluster
			fmt.Fprint(out, "; a new cluster")
		} else if n, pause := d.history.moves(r); n > 0 {
			fmt.Fprintf(out, "; moves of the singleton: %d, longest pause %.2f s", n, pause.Seconds())
		}
		fmt.Fprintln(out)
	}
	return nil
}

// diagnose returns the state of each instance if err says that they are stuck.
func (d *deployment) diagnose(err error) error {
	if !errors.Is(err, errStuck) {
		return nil
	}
	var states []error
	for _, p := range d.pods {
		states = append(states, fmt.Errorf("instance %d at %s: %+v; %s", p.ID, p.address, d.statusOf(p), p.LastWords()))
	}
	return errors.Join(states...)
}
