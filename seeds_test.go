package quorumlock

import (
	"github.com/quorumlock/quorumlock/internal/simlog"
	"github.com/quorumlock/quorumlock/internal/testenv"
)

const seedVar = testenv.SeedVar

var (
	seeds     = simlog.Seeds
	playSeeds = simlog.PlaySeeds
	soaking   = simlog.Soaking
)
