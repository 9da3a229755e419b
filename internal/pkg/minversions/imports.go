//go:build minversions

package minversions

import (
	_ "cloud.google.com/go/civil"                       // for cloud.google.com/go/compute/metadata, which golang.org/x/oauth2/google imports
	_ "github.com/ugorji/go"                            // for github.com/ugorji/go/codec, which Gin imports
	_ "google.golang.org/genproto/googleapis/type/date" // for google.golang.org/genproto/googleapis/rpc, which gRPC imports
)
