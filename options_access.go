package quorumlock

import "github.com/quorumlock/quorumlock/internal/node"

func init() {
	node.RootOptions = node.OptionsAccess[Options]{
		Overrides: func(o *Options) *node.Overrides { return &o.overrides },
		ClientConfig: func(o Options) node.Config {
			o.fillDefaults()
			return o.nodeConfig()
		},
	}
}
