//go:build minversions

package minversions

// Each import keeps its module in go.mod, at a version from after the package in the comment was split out of it. An
// older version would make imports of that package ambiguous.
import (
	_ "cloud.google.com/go/civil"                       // cloud.google.com/go/compute/metadata, which golang.org/x/oauth2/google imports
	_ "github.com/ugorji/go"                            // github.com/ugorji/go/codec, which Gin imports
	_ "google.golang.org/genproto/googleapis/type/date" // google.golang.org/genproto/googleapis/rpc, which gRPC imports
)
