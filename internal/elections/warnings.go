package elections

import (
	"fmt"
	"slices"
	"sync"
)

// maxAddedWarnings bounds what Status shows of a process that runs thousands of elections.
const maxAddedWarnings = 8

// addedWarnings holds the warnings that elections and spreads add to the Status of their node.
type addedWarnings struct{ texts sync.Map } // *string to nil

// AddWarning adds text to Status().Warnings until remove is called.
func (r *Reports) AddWarning(text string) (remove func()) { return r.warnings.add(text) }

func (w *addedWarnings) add(text string) (remove func()) {
	w.texts.Store(&text, nil)
	return func() { w.texts.Delete(&text) }
}

func (w *addedWarnings) list() (all []string) {
	for text := range w.texts.Range {
		all = append(all, *text.(*string))
	}
	slices.Sort(all)
	if omitted := len(all) - maxAddedWarnings; omitted > 0 {
		all = append(all[:maxAddedWarnings], fmt.Sprintf("%d more warnings of this kind are omitted", omitted))
	}
	return all
}
