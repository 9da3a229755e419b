//go:build minversions

package minversions

// Each import keeps a minimum version of its module in go.mod. Older versions of that module still contain the package
// named in the trailing comment, which is now in a module of its own. With such a version, an import of that package
// would be ambiguous.
import (
	_ "cloud.google.com/go/civil"                       // cloud.google.com/go/compute/metadata, which golang.org/x/oauth2/google imports
	_ "github.com/ugorji/go"                            // github.com/ugorji/go/codec, which Gin imports
	_ "google.golang.org/genproto/googleapis/type/date" // google.golang.org/genproto/googleapis/rpc, which gRPC imports
)
