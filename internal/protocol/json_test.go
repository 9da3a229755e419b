package protocol

import (
	"encoding/json"
	"flag"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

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

// The last release decodes a body with json.Unmarshal, and encodes it with json.Marshal.
func TestBodiesDecodeAsInTheLastRelease(t *testing.T) {
	for _, typ := range []reflect.Type{
		reflect.TypeFor[locktype.LockInfo](), reflect.TypeFor[SentEvent](), reflect.TypeFor[Holders](), reflect.TypeFor[ServiceResponse](),
		reflect.TypeFor[locktype.SessionInfo](), reflect.TypeFor[locktype.ClientInfo](), reflect.TypeFor[locktype.Member](),
		reflect.TypeFor[locktype.JobInfo](), reflect.TypeFor[locktype.SlotInfo](),
	} {
		sent := reflect.New(typ)
		vary(sent.Elem(), func() {
			full, err := json.Marshal(sent.Interface())
			require.NoError(t, err)
			short, err := MarshalBody(sent.Interface())
			require.NoError(t, err)
			want := reflect.New(typ).Interface()
			require.NoError(t, json.Unmarshal(full, want))
			for _, decode := range []func([]byte, any) error{json.Unmarshal, UnmarshalResponse} {
				for _, body := range [][]byte{full, short} {
					got := reflect.New(typ).Interface()
					require.NoError(t, decode(body, got))
					require.Equal(t, want, got, "%s", body)
				}
			}
		})
	}
}

func TestBodyOmitsOnlyZeroFields(t *testing.T) {
	body, err := MarshalBody([]locktype.LockInfo{{Name: "a", Holders: []locktype.Holder{{Token: 7}}, Waiters: []locktype.Waiter{}}})
	require.NoError(t, err)
	require.JSONEq(t, `[{"Name":"a","Holders":[{"Token":"7"}],"Waiters":[]}]`, string(body))
}

// vary calls check while v is zero, and then with each part of v set alone. That includes empty slices and pointers to zero.
func vary(v reflect.Value, check func()) {
	if !v.CanSet() {
		return
	}
	defer v.SetZero()
	check()
	switch {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(1, 2)))
		check()
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		vary(v.Elem(), check)
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 0, 0))
		check()
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		vary(v.Index(0), check)
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			vary(v.Field(i), check)
		}
	default:
		fill(v)
		check()
	}
}
