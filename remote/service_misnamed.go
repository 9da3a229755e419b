package remote

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/quorumlock/quorumlock"
)

// fieldNameStems maps each field of the RPC requests to the names that callers might use for it by mistake. The names
// are in lower case and without separators, plural or units. A field's own name is listed too, which catches variants
// such as "Session-ID" or "ttl_seconds". A request that has such a key instead of the real field is rejected. The list
// therefore omits words that callers are likely to send for their own purposes, such as "id" or "metadata". The fields
// are documented in lock.proto.
var fieldNameStems = map[protoreflect.Name][]string{
	"after":         {"after", "aftername", "startafter", "cursor", "pagetoken"},
	"client":        {"client", "clientname", "clientid", "owner"},
	"job":           {"job", "jobname", "jobid", "name"},
	"limit":         {"limit", "maxpermit", "maxholder", "capacity"},
	"lock_delay_ms": {"lockdelay", "delay"},
	"mode":          {"mode", "lockmode", "locktype", "shared"},
	"name":          {"name", "lockname", "lock", "lockid", "key", "resource"},
	"number":        {"number", "claimnumber", "num"},
	"numbered":      {"numbered", "isnumbered"},
	"permits":       {"permit", "numpermit", "permitcount"},
	"planned":       {"planned", "plannedat", "plannedfor", "plannedtime", "scheduled", "scheduledat", "scheduledtime"},
	"prefix":        {"prefix", "nameprefix", "keyprefix", "name", "pattern"},
	"session_id":    {"sessionid", "session"},
	"tick":          {"tick", "ticknumber"},
	"tier":          {"tier", "locktier"},
	"token":         {"token", "fencingtoken", "fencetoken", "fence", "locktoken"},
	"ttl_ms":        {"ttl", "sessionttl", "timetolive", "lease", "leasettl", "sessiontimeout"},
	"value":         {"value", "lockvalue"},
	"wait_ms":       {"wait", "waitfor", "waittime", "waittimeout", "maxwait", "timeout", "acquiretimeout"},
}

// durationUnits lists the suffixes that may follow the name of a duration field.
var durationUnits = []string{"ms", "msec", "milli", "millisecond", "sec", "second", "min", "minute", "us", "ns", "duration"}

// intendedField returns the field that the caller probably meant by an unknown JSON key, or nil.
func intendedField(fields protoreflect.FieldDescriptors, key string) protoreflect.FieldDescriptor {
	if key == "lease_ms" || key == "leaseMs" { // a response field, which callers may echo
		return nil
	}
	key = strings.Map(func(r rune) rune {
		if r == '_' || r == '-' || r == '.' || unicode.IsSpace(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, key)
	for i := range fields.Len() {
		field := fields.Get(i)
		for _, name := range fieldNameStems[field.Name()] {
			rest, ok := strings.CutPrefix(key, name)
			singular := strings.TrimSuffix(rest, "s")
			if ok && (singular == "" || isDuration(field) && (slices.Contains(durationUnits, rest) || slices.Contains(durationUnits, singular))) {
				return field
			}
		}
	}
	return nil
}

func isDuration(field protoreflect.FieldDescriptor) bool {
	return strings.HasSuffix(field.TextName(), "_ms")
}

// misnamedFieldError returns the error for a key that was sent instead of field. It omits the value, which may be a
// secret session ID.
func misnamedFieldError(key string, field protoreflect.FieldDescriptor) error {
	rule := fmt.Sprintf("the field is named %q", field.Name())
	if isDuration(field) {
		rule += ", and counts milliseconds"
	}
	return &quorumlock.InvalidError{What: "field", Value: fmt.Sprintf("%.64q", key), Rule: rule}
}
