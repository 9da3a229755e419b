package election

import "github.com/quorumlock/quorumlock"

// AtLeastOnce makes Cron repeat a run that has failed or whose process has died, until it succeeds or the next run is due.
// The delay grows from a second to about a minute, and is shorter if runs are less than 10 s apart.
//
// The job must be idempotent for each planned time: see fencing.IdempotencyKey. A run that has succeeded is repeated too if
// the cluster has no record of that. So a new job begins at once, with its last planned time in the past.
func AtLeastOnce() Option { return func(c *config) { c.atLeastOnce = true } }

// checkForCron rejects the options of Run, in a config without defaults.
func (c *config) checkForCron() error {
	for _, o := range []struct {
		name  string
		isSet bool
	}{
		{"Retry", c.retry}, {"Value", c.value != ""}, {"Health", c.healthCheck != nil}, {"Grace", c.grace != 0},
		{"OnIgnored", c.onStuck != nil}, {"Watchdog", c.stuckTerms != nil}, {"Yield", c.acceptYield != nil}, {"PreferNewest", c.preferNewest},
	} {
		if o.isSet {
			return &quorumlock.InvalidError{What: "option", Value: o.name, Rule: "is for Run: Cron accepts Logger, and AtLeastOnce to repeat a failed run"}
		}
	}
	return nil
}
