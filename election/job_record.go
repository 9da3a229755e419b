package election

import "context"

// raise raises one of the job's marks to at least tick.
func (r *jobRunner) raise(ctx context.Context, mark string, tick int64) error {
	return r.retry(ctx, func() error {
		_, err := r.node.ClaimTick(ctx, r.name+mark, tick)
		return err
	})
}
