package remote

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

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

// Unmarshal ignores unknown fields.
func (jsonCodec) Unmarshal(b []byte, m any) error {
	b, request := typed.Text(b), m.(proto.Message) // Text strips a byte-order mark and converts UTF-16
	if len(bytes.TrimSpace(b)) == 0 {
		return errors.New("the body is empty: send a JSON object, {} if it has no fields")
	}
	if protojson.Unmarshal(b, request) == nil {
		return nil
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b, request); err != nil {
		return truncateError(err)
	}
	return parseEnums(b, request.ProtoReflect())
}

// parseEnums parses the enum names that protojson has discarded from a JSON object. It does not recurse, since no
// request has a nested object.
func parseEnums(object []byte, request protoreflect.Message) error {
	fields := request.Descriptor().Fields()
	return forEachMember(object, func(key string, value json.RawMessage) error {
		field := cmp.Or(fields.ByJSONName(key), fields.ByTextName(key))
		if field == nil {
			return nil
		}
		return parseEnum(request, field, value)
	})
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
