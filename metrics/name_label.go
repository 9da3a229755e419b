package metrics

import (
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Jobs, elections and spreads have the label "name", because Prometheus sets "job" to the scrape job. But a program may add a
// constant label "name" with prometheus.WrapRegistererWith, and a duplicate label fails the whole scrape. The
// collector's label then becomes "exported_name", which is how Prometheus itself resolves such a conflict. The label
// "key" of a spread's deadly key gives way likewise.
//
// No API tells a collector about those constant labels. They show only in the dto.Metric that a metric has written,
// to which the wrapper appends them. So each scrape first sends a labelProbe. A registry writes a collector's metrics
// one by one in the order of their sending, so the metrics that follow can choose their label from the probe.

const (
	nameLabel = "name"
	keyLabel  = "key"
)

// A labelProbe is an ordinary metric that remembers where it was written.
type labelProbe struct {
	prometheus.Metric
	written atomic.Pointer[dto.Metric]
}

func (p *labelProbe) Write(out *dto.Metric) error {
	err := p.Metric.Write(out)
	p.written.Store(out)
	return err
}

// freeLabel returns the label, with as many prefixes as it needs to differ from the program's constant labels.
func (p *labelProbe) freeLabel(label string) string {
	taken := p.written.Load().GetLabel() // nil if the probe has not been written
	for slices.ContainsFunc(taken, func(l *dto.LabelPair) bool { return l.GetName() == label }) {
		label = "exported_" + label
	}
	return label
}

// A namedFamily has one series for each job, election or spread.
type namedFamily struct {
	name string
	kind prometheus.ValueType
	help string
}

// descForRegistration omits the labels, which are not known yet. Even a pedantic registry accepts that, because it
// identifies a descriptor by its name and its constant labels.
func (f *namedFamily) descForRegistration() *prometheus.Desc { return desc(f.name, f.help) }

// A namedSeries is a series of a namedFamily. It chooses its labels only when the registry reads it.
type namedSeries struct {
	family *namedFamily
	probe  *labelProbe
	name   string
	key    string // if empty, the series has no such label
	value  float64
}

func (s namedSeries) labels() (names, values []string) {
	if s.key == "" {
		return []string{s.probe.freeLabel(nameLabel)}, []string{s.name}
	}
	return []string{s.probe.freeLabel(nameLabel), s.probe.freeLabel(keyLabel)}, []string{s.name, s.key}
}

func (s namedSeries) Desc() *prometheus.Desc {
	names, _ := s.labels()
	return desc(s.family.name, s.family.help, names...)
}

func (s namedSeries) Write(out *dto.Metric) error {
	_, values := s.labels()
	m, err := prometheus.NewConstMetric(s.Desc(), s.family.kind, s.value, values...)
	if err != nil {
		return err
	}
	return m.Write(out)
}
