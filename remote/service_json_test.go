package remote

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/typed"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

var lockMethods = quorumlockv1.File_quorumlock_v1_lock_proto.Services().ByName("LockService").Methods()

// each collects a list of descriptors.
func each[D any](list interface {
	Len() int
	Get(int) D
}) (all []D) {
	for i := range list.Len() {
		all = append(all, list.Get(i))
	}
	return all
}

func decodeRequest(method protoreflect.Name, body string) (proto.Message, error) {
	m := dynamicpb.NewMessage(lockMethods.ByName(method).Input())
	return m, jsonCodec("json").Unmarshal([]byte(body), m)
}

// acceptedJSON are requests, and what they mean in plain protojson.
var acceptedJSON = []struct {
	method     protoreflect.Name
	body, want string
}{
	{"Acquire", `{"mode":"shared"}`, `{"mode":2}`},
	{"Acquire", `{"mode":"SHARED"}`, `{"mode":2}`},
	{"Acquire", `{"mode":" Mode_Shared "}`, `{"mode":2}`},
	{"Acquire", `{"mode":"MODE_SHARED","trace":{"mode":"banana"}}`, `{"mode":2}`},
	{"Acquire", `{"mode":"exclusive"}`, `{"mode":1}`},
	{"Acquire", `{"mode":"counted","limit":3}`, `{"mode":3,"limit":3}`},
	{"Acquire", `{"mode":2,"x":1}`, `{"mode":2}`},
	{"Acquire", `{"mode":""}`, `{}`},
	{"Acquire", `{"mode":null,"x":1}`, `{}`},
	{"Acquire", `{"wait":5,"waitMs":5000}`, `{"wait_ms":5000}`},
	{"Acquire", `{"wait_ms":0,"timeout":30}`, `{}`},
	{"Acquire", `{"wait":0,"shared":false,"delay":null}`, `{}`},
	{"Acquire", `{"name":"a","id":1,"node":"n","ttl":5,"request_id":"r","metadata":{"wait":1}}`, `{"name":"a"}`},
	{"OpenSession", `{"ttl":60}`, `{}`},
	{"Release", `{"token":"7","fencing_token":"8"}`, `{"token":7}`},
	{"ClaimTick", `{"tick":3,"planned_at":"2026-12-21T00:00:00Z"}`, `{"tick":3}`},
	{"ClaimTick", `{"tick":0,"x":1}`, `{"tick":0}`},
	{"Describe", "\uFEFF" + `{"name":"ä"}` + "\r\n", `{"name":"ä"}`},
	{"Acquire", "\uFEFF" + `{"mode":"shared"}`, `{"mode":2}`},
	{"Describe", "\xFF\xFE" + strings.Join(strings.Split(`{"name":"a"}`, ""), "\x00") + "\x00", `{"name":"a"}`},
}

// refusedJSON are requests, and a part of their errors.
var refusedJSON = []struct {
	method     protoreflect.Name
	body, want string
}{
	{"Acquire", `{"mode":"banana"}`, `"banana": must be one of MODE_EXCLUSIVE, MODE_SHARED, MODE_COUNTED`},
	{"Acquire", `{"mode":"7"}`, `invalid mode`},
	{"Acquire", `{"mode":true}`, `mode`},
	{"Acquire", `{"mode":"shared","mode":"exclusive"}`, `duplicate`},
	{"Acquire", `{"wait_ms":"2,000"}`, `"2,000"`},
	{"ClaimTick", `{"planned":"2026-12-21"}`, `Timestamp value "2026-12-21"`},
	{"ClaimTick", `{"planned":1766275200}`, `1766275200`},
	{"List", "\n", `the body is empty`},
	{"Describe", "{\"name\":\"\xE4\"}", `UTF-8`},
}

func TestJSONIsReadAsMeant(t *testing.T) {
	for _, c := range acceptedJSON {
		got, err := decodeRequest(c.method, c.body)
		require.NoError(t, err, c.body)
		want := got.ProtoReflect().New().Interface()
		require.NoError(t, protojson.Unmarshal([]byte(c.want), want))
		require.True(t, proto.Equal(want, got), "%s was read as %v", c.body, got)
	}
	for _, c := range refusedJSON {
		_, err := decodeRequest(c.method, c.body)
		require.ErrorContains(t, err, c.want, c.body)
	}
}

func TestNoRequestHasANestedObject(t *testing.T) {
	for _, method := range each(lockMethods) {
		for _, field := range each(method.Input().Fields()) {
			require.True(t, field.Message() == nil || field.Message().Name() == "Timestamp", "parseEnums does not descend into %s", field.FullName())
		}
	}
}

// The codec reads what protojson reads, and differs from it only by a mode or by an explained refusal.
func FuzzJSONRequest(f *testing.F) {
	for _, c := range append(acceptedJSON, refusedJSON...) {
		f.Add(uint8(lockMethods.ByName(c.method).Index()), []byte(c.body))
	}
	f.Fuzz(func(t *testing.T, index uint8, body []byte) {
		method := lockMethods.Get(int(index) % lockMethods.Len())
		got, err := decodeRequest(method.Name(), string(body))
		text, want := typed.Text(body), dynamicpb.NewMessage(method.Input())
		if (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, want) != nil {
			require.Error(t, err)
			return
		}
		var members map[string]json.RawMessage
		if json.Unmarshal(text, &members) != nil { // protojson lets some malformed numbers pass
			return
		}
		if err != nil {
			require.ErrorIs(t, err, quorumlock.ErrInvalid)
			require.Less(t, len(err.Error()), 1000)
			return
		}
		var mode string
		if field := method.Input().Fields().ByName("mode"); field != nil && json.Unmarshal(members["mode"], &mode) == nil && mode != "" {
			read := got.ProtoReflect().Get(field)
			require.Contains(t, strings.ToUpper(mode), strings.TrimPrefix(quorumlockv1.Mode(read.Enum()).String(), "MODE_"))
			want.Set(field, read)
		}
		require.True(t, proto.Equal(want, got), "read as %v", got)
	})
}
