package remote

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// A jsonCodec is the JSON codec of the lock service, which serves clients in other languages. Its value is the name
// under which it is registered.
type jsonCodec string

func (c jsonCodec) Name() string { return string(c) }

// Marshal uses the field names from the .proto file, and includes fields with zero values.
func (jsonCodec) Marshal(m any) ([]byte, error) {
	return protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m.(proto.Message))
}

// Unmarshal ignores unknown fields, unless one looks like a wrong name for a known field that the request leaves unset.
func (jsonCodec) Unmarshal(b []byte, m any) error {
	b, request := typed.Text(b), m.(proto.Message) // Text strips a byte-order mark and converts UTF-16
	if len(bytes.TrimSpace(b)) == 0 {
		return errors.New("the body is empty: send a JSON object, {} if it has no fields")
	}
	if protojson.Unmarshal(b, request) == nil {
		return nil
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b, request); err != nil {
		return explainTimeError(b, request.ProtoReflect(), truncateError(err))
	}
	return checkDiscarded(b, request.ProtoReflect())
}

// checkDiscarded handles what protojson discarded from a JSON object. It rejects unknown keys that look like misnamed
// fields, and parses enum names that protojson did not recognize. It does not recurse, since no request has a nested
// object.
func checkDiscarded(object []byte, request protoreflect.Message) error {
	fields := request.Descriptor().Fields()
	sent, misnamed := make([]bool, fields.Len()), make([]string, fields.Len())
	err := forEachMember(object, func(key string, value json.RawMessage) error {
		field := fields.ByJSONName(key)
		if field == nil {
			field = fields.ByTextName(key)
		}
		if field != nil {
			sent[field.Index()] = string(value) != "null"
			return parseEnum(request, field, value)
		}
		if field = intendedField(fields, key); field != nil && !isZero(value) {
			misnamed[field.Index()] = key
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i, key := range misnamed {
		if field := fields.Get(i); key != "" && !isFieldSet(request, field, sent[i]) {
			return misnamedFieldError(key, field)
		}
	}
	return nil
}

// isFieldSet reports whether the request sets field. If it does, an unknown key that resembles the field's name is
// ignored instead of rejected.
//
// Some serializers write every zero value, so a zero may be sent while the real value is under a misspelled key. A zero
// therefore counts as unset for the fields where using it would do harm: a Release with fencing token 0 releases any
// hold, and a job whose tick (run number) is always 0 runs only once.
func isFieldSet(request protoreflect.Message, field protoreflect.FieldDescriptor, sent bool) bool {
	switch field.Name() {
	case "token":
		return request.Has(field)
	case "planned", "tick": // a oneof: a job's run is identified by its planned time or by its tick
		chosen := request.WhichOneof(field.ContainingOneof())
		return chosen != nil && (chosen.Name() == "planned" || request.Get(chosen).Int() != 0)
	}
	return sent
}

// explainTimeError returns an error that shows the expected time format if the request has an invalid timestamp.
// Otherwise it returns err.
func explainTimeError(object []byte, request protoreflect.Message, err error) error {
	_ = forEachMember(object, func(key string, value json.RawMessage) error {
		field := request.Descriptor().Fields().ByJSONName(key)
		if field != nil && field.Message() != nil && string(value) != "null" && protojson.Unmarshal(value, new(timestamppb.Timestamp)) != nil {
			err = &quorumlock.InvalidError{What: key, Value: fmt.Sprintf("%.64s", value), Rule: `must be a time in RFC 3339, such as "2026-12-21T00:00:00Z"`}
		}
		return nil
	})
	return err
}

// forEachMember calls visit for each member of a JSON object. It streams the members, because a map of them could take
// many times the size of the request.
func forEachMember(object []byte, visit func(key string, value json.RawMessage) error) error {
	d := json.NewDecoder(bytes.NewReader(object))
	if _, err := d.Token(); err != nil {
		return err
	}
	for d.More() {
		token, err := d.Token()
		if err != nil {
			return err
		}
		var value json.RawMessage
		if err := d.Decode(&value); err != nil {
			return err
		}
		key, _ := token.(string)
		if err := visit(key, value); err != nil {
			return err
		}
	}
	return nil
}

// isZero reports whether value is a JSON zero value, so that ignoring its field loses nothing.
func isZero(value json.RawMessage) bool {
	switch string(value) {
	case "null", "false", "0", `"0"`, `""`:
		return true
	}
	return false
}

// parseEnum sets an enum field from the name of a value, in any case and with or without the enum's prefix. It does
// nothing for other fields.
func parseEnum(request protoreflect.Message, field protoreflect.FieldDescriptor, value json.RawMessage) error {
	var text string
	if field.Enum() == nil || json.Unmarshal(value, &text) != nil || text == "" {
		return nil
	}
	values, name := field.Enum().Values(), strings.ToUpper(strings.TrimSpace(text))
	prefix := strings.TrimSuffix(string(values.Get(0).Name()), "UNSPECIFIED") // buf lint enforces this naming
	v := values.ByName(protoreflect.Name(prefix + strings.TrimPrefix(name, prefix)))
	if v == nil {
		return unknownEnumError(field.TextName(), fmt.Sprintf("%.64q", text), field.Enum())
	}
	request.Set(field, protoreflect.ValueOfEnum(v.Number()))
	return nil
}

func unknownEnumError(field, value string, enum protoreflect.EnumDescriptor) error {
	var names []string
	for i := 1; i < enum.Values().Len(); i++ {
		names = append(names, string(enum.Values().Get(i).Name()))
	}
	return &quorumlock.InvalidError{What: field, Value: value, Rule: "must be one of " + strings.Join(names, ", ")}
}
