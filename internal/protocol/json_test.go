package protocol

import (
	"encoding/json"
	"flag"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktype"
)

var update = flag.Bool("update", false, "rewrite testdata/frames.json")

// The keys of a frame are a format, which the last release reads. So are those of the bodies of responses.
func TestFramesKeepTheirKeys(t *testing.T) {
	var got strings.Builder
	for _, v := range []any{
		new(Hello), new(Welcome), new(SlotHello), new(SlotHelloResponse), new(LeaderNotice), new(RequestRejection), new(Query), new(Response),
		new(ServiceResponse), new(SentEvent), new(locktype.SessionInfo), new(locktype.ClientInfo), new(locktype.Member),
		new(locktype.JobInfo), new(locktype.SlotInfo),
	} {
		fill(reflect.ValueOf(v).Elem())
		text, err := json.Marshal(v)
		require.NoError(t, err)
		got.WriteString(string(text) + "\n")
	}
	if *update {
		require.NoError(t, os.WriteFile("testdata/frames.json", []byte(got.String()), 0o644))
	}
	want, err := os.ReadFile("testdata/frames.json")
	require.NoError(t, err)
	require.Equal(t, string(want), got.String())
}

// fill sets every exported field, so that none is omitted.
func fill(v reflect.Value) {
	switch {
	case !v.CanSet():
	case v.Type() == reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte("1"))
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	case v.CanFloat():
		v.SetFloat(1)
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.String:
		v.SetString("a")
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i))
		}
	}
}
