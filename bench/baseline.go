package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// This file compares the headline figures with those of a baseline. The speed of a machine drifts by more than the loss that
// is to be found. So both trees take many short turns in alternation, and a figure is the median of the ratios of those pairs.

// baselineName is the system of the baseline's rows.
const baselineName = "quorumlock-baseline"

// tolerance is by how much a figure may be worse than the baseline's.
const tolerance = 0.10

// A headline is a turn that both trees take.
type headline struct {
	name, what string
	row        row             // describes the load; it has no system and no values
	values     []comparedValue // those of the turn's values that are compared
	rounds     int             // 0 for plan.baselineRounds
	turn       turnFunc

	// isIdle is set if the turn puts no load on the machine. Both trees then take it at once, and see the same drift.
	isIdle bool
}

type turnFunc func(context.Context) (map[string]float64, error)

// A comparedValue is a value of a turn. It is better if lower, unless it is a rate or a share.
type comparedValue struct {
	name   string
	suffix string // for the figure's name, if the turn has several
	goal   *goal
}

// ratio divides this tree's value by the baseline's. It adds one to both counts of losses, which should be zero.
func (v comparedValue) ratio(own, old float64) (_ float64, ok bool) {
	if strings.HasSuffix(v.name, "_lost") {
		own, old = own+1, old+1
	}
	return ratio(own, old, true /* measured */)
}

func (v comparedValue) isWorse(ratio float64) bool {
	if strings.HasSuffix(v.name, "_per_s") || strings.HasSuffix(v.name, "_share") {
		return ratio < 1-tolerance
	}
	return ratio > 1+tolerance
}

// A headlineJob starts the processes of one tree, and returns their turns. The caller must call end, even after an error.
type headlineJob func(b *bench, ctx context.Context) (turns []headline, end func(), err error)

// compareWithBaseline runs the turns of each headline job that is wanted.
func (b *bench) compareWithBaseline(ctx context.Context) {
	for _, j := range jobs {
		start := headlineJobs[j.name]
		if start == nil || !b.wants(j.name) {
			continue
		}
		began := time.Now()
		fmt.Fprintf(b.progress, "%s, beside the baseline ...", j.name)
		if err := b.compareJob(ctx, j.name, start); err != nil {
			b.miss(j.name, baselineName, err)
		}
		fmt.Fprintf(b.progress, " %.1f s\n", time.Since(began).Seconds())
	}
}

// compareJob gives each tree new processes, while nothing else runs.
func (b *bench) compareJob(ctx context.Context, job string, start headlineJob) error {
	own := b.treeIn(filepath.Join("compared", job, "own"))
	old := b.treeIn(filepath.Join("compared", job, "baseline"))
	old.program = b.baseline.program
	old.built.lean = program{path: b.baseline.lean}
	if err := errors.Join(os.MkdirAll(own.dir, 0o700), os.MkdirAll(old.dir, 0o700)); err != nil {
		return err
	}

	var ownTurns, oldTurns []headline
	var endOwn, endOld func()
	var ownErr, oldErr error
	var starts sync.WaitGroup // a new cluster of instances grants nothing for a while
	starts.Go(func() { ownTurns, endOwn, ownErr = start(own, ctx) })
	starts.Go(func() { oldTurns, endOld, oldErr = start(old, ctx) })
	starts.Wait()
	defer endOwn()
	defer endOld()
	if err := errors.Join(ownErr, oldErr); err != nil {
		return err
	}
	for i, h := range ownTurns {
		if err := b.alternate(ctx, h, oldTurns[i]); err != nil {
			b.miss(job, baselineName, fmt.Errorf("%s: %w", h.what, err))
		}
	}
	return nil
}

// treeIn returns a bench with the same plan and programs, which keeps its files in a subdirectory.
func (b *bench) treeIn(dir string) *bench {
	return &bench{plan: b.plan, dir: filepath.Join(b.dir, dir), built: b.built, about: make(map[string]string), progress: b.progress}
}

// A turnSeries has the results of one tree's turns for one headline.
type turnSeries struct {
	tree    string // for errors
	turn    turnFunc
	results []map[string]float64
}

func (s *turnSeries) takeTurn(ctx context.Context) error {
	values, err := s.turn(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", s.tree, err)
	}
	s.results = append(s.results, values)
	return nil
}

// takeTurns adds one turn to each series.
func takeTurns(ctx context.Context, order []*turnSeries, atOnce bool) error {
	var turns errgroup.Group
	if !atOnce {
		turns.SetLimit(1)
	}
	for _, s := range order {
		turns.Go(func() error { return s.takeTurn(ctx) })
	}
	return turns.Wait()
}

// alternate takes the same turn on both trees. It notes the baseline's row, and a figure for each compared value.
func (b *bench) alternate(ctx context.Context, own, old headline) error {
	rounds := b.plan.baselineRounds
	if own.rounds > 0 {
		rounds = min(rounds, own.rounds)
	}
	ownSeries := &turnSeries{tree: "this tree", turn: own.turn}
	oldSeries := &turnSeries{tree: "the baseline", turn: old.turn}
	order := []*turnSeries{ownSeries, oldSeries}
	for range rounds {
		if err := takeTurns(ctx, order, own.isIdle); err != nil {
			return err
		}
		slices.Reverse(order) // the second turn of a pair may profit from the first, or suffer
	}
	r := old.row
	r.System = baselineName
	for _, r.Values = range oldSeries.results {
		b.note(r, nil)
	}
	for _, v := range own.values {
		f, ok := compare(own, v, ownSeries.results, oldSeries.results)
		if !ok {
			return fmt.Errorf("%s was not measured", v.name)
		}
		b.rows.comparisons = append(b.rows.comparisons, f)
	}
	return nil
}

// compare makes the figure for one value of pairs of turns. A tree that is fast because its calls fail counts as worse.
func compare(h headline, v comparedValue, own, old []map[string]float64) (f figure, ok bool) {
	var ratios, ownValues, oldValues []float64
	for i := range own {
		x, y := reading(own[i], v.name), reading(old[i], v.name)
		if r, ok := v.ratio(x, y); ok {
			ratios = append(ratios, r)
			ownValues = append(ownValues, x)
			oldValues = append(oldValues, y)
		}
		f.callsFailed = f.callsFailed || own[i]["errors"] > 0
	}
	if len(ratios) == 0 {
		return f, false
	}
	f.key = h.name + v.suffix + "_vs_baseline"
	f.what = fmt.Sprintf("%s, %s, to the baseline (%s and %s)", v.name, h.what, number(median(ownValues)), number(median(oldValues)))
	f.value = median(ratios)
	f.goal = v.goal
	f.isWorse = f.callsFailed || v.isWorse(f.value)
	return f, true
}

// worseFigures returns the names of the figures that are worse than the baseline's.
func (rs *rows) worseFigures() (names []string) {
	for _, f := range rs.comparisons {
		if f.isWorse {
			names = append(names, f.key)
		}
	}
	return names
}

// writeVerdict sums up the comparison, if there was one. A comparison that failed may hide a figure that is worse.
func (b *bench) writeVerdict(w io.Writer) {
	if compared := len(b.rows.comparisons); compared > 0 {
		fmt.Fprintf(w, "\n%d of %d headline figures are more than %.0f %% worse than the baseline's\n", len(b.rows.worseFigures()), compared, 100*tolerance)
	}
	if slices.ContainsFunc(b.missing, func(a absence) bool { return a.System == baselineName }) {
		fmt.Fprintln(w, "\nThe comparison with the baseline is INCOMPLETE: see \"Missing\" above")
	}
}
