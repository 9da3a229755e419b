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

// A jsonCodec is the JSON of the lock service, under some name.
type jsonCodec string

func (c jsonCodec) Name() string { return string(c) }

// Marshal writes fields under the names that the contract gives them, and those that are zero too.
func (jsonCodec) Marshal(m any) ([]byte, error) {
	return protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m.(proto.Message))
}

// Unmarshal ignores unknown fields, unless one stands in place of a real field.
func (jsonCodec) Unmarshal(b []byte, m any) error {
	b, request := typed.Text(b), m.(proto.Message)
	if len(bytes.TrimSpace(b)) == 0 {
		return errors.New("the body is empty: send a JSON object, {} if it has no fields")
	}
	if protojson.Unmarshal(b, request) == nil {
		return nil
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b, request); err != nil {
		return explainTime(b, request.ProtoReflect(), abbreviate(err))
	}
	return readDiscarded(b, request.ProtoReflect())
}

// readDiscarded reads what protojson has dropped from an object: unknown fields, and unknown names of enum values.
// It does not descend, since no request has a nested object.
func readDiscarded(object []byte, request protoreflect.Message) error {
	fields := request.Descriptor().Fields()
	sent, misnamed := make([]bool, fields.Len()), make([]string, fields.Len())
	err := eachMember(object, func(key string, value json.RawMessage) error {
		field := fields.ByJSONName(key)
		if field == nil {
			field = fields.ByTextName(key)
		}
		if field != nil {
			sent[field.Index()] = string(value) != "null"
			return readEnum(request, field, value)
		}
		if field = meantField(fields, key); field != nil && !isZero(value) {
			misnamed[field.Index()] = key
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i, key := range misnamed {
		if field := fields.Get(i); key != "" && !isGiven(request, field, sent[i]) {
			return misnamedField(key, field)
		}
	}
	return nil
}

// isGiven reports whether a request has a field, so that a similar key beside it is no mistake. Some serializers write all zero
// values, so a zero does not count where a misreading does harm: token 0 releases any hold, and tick 0 runs a job once ever.
func isGiven(request protoreflect.Message, field protoreflect.FieldDescriptor, sent bool) bool {
	switch field.Name() {
	case "token":
		return request.Has(field)
	case "planned", "tick":
		when := request.WhichOneof(field.ContainingOneof())
		return when != nil && (when.Name() == "planned" || request.Get(when).Int() != 0)
	}
	return sent
}

// explainTime adds the form of a time to the error of a request that has an invalid one.
func explainTime(object []byte, request protoreflect.Message, err error) error {
	_ = eachMember(object, func(key string, value json.RawMessage) error {
		field := request.Descriptor().Fields().ByJSONName(key)
		if field != nil && field.Message() != nil && string(value) != "null" && protojson.Unmarshal(value, new(timestamppb.Timestamp)) != nil {
			err = &quorumlock.InvalidError{What: key, Value: fmt.Sprintf("%.64s", value), Rule: `must be a time in RFC 3339, such as "2026-12-21T00:00:00Z"`}
		}
		return nil
	})
	return err
}

// eachMember visits the members of a JSON object. A map of them could take many times the size of the request.
func eachMember(object []byte, visit func(key string, value json.RawMessage) error) error {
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

// isZero reports whether a value asks for the default, so that nothing is lost if its field is ignored.
func isZero(value json.RawMessage) bool {
	switch string(value) {
	case "null", "false", "0", `"0"`, `""`:
		return true
	}
	return false
}

// readEnum sets a field of an enum from the name of a value, in any case, with or without its prefix. It leaves other fields alone.
func readEnum(request protoreflect.Message, field protoreflect.FieldDescriptor, value json.RawMessage) error {
	var text string
	if field.Enum() == nil || json.Unmarshal(value, &text) != nil || text == "" {
		return nil
	}
	values, name := field.Enum().Values(), strings.ToUpper(strings.TrimSpace(text))
	prefix := strings.TrimSuffix(string(values.Get(0).Name()), "UNSPECIFIED") // buf lint sees to this form
	v := values.ByName(protoreflect.Name(prefix + strings.TrimPrefix(name, prefix)))
	if v == nil {
		return unknownEnum(field.TextName(), fmt.Sprintf("%.64q", text), field.Enum())
	}
	request.Set(field, protoreflect.ValueOfEnum(v.Number()))
	return nil
}

func unknownEnum(field, value string, enum protoreflect.EnumDescriptor) error {
	var names []string
	for i := 1; i < enum.Values().Len(); i++ {
		names = append(names, string(enum.Values().Get(i).Name()))
	}
	return &quorumlock.InvalidError{What: field, Value: value, Rule: "must be one of " + strings.Join(names, ", ")}
}
