package remote

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/quorumlock/quorumlock"
)

// mistakenNames has, for each field of a request, the names that people give it: in lower case, without separators or units.
// A request with one of them in place of the field is refused. So the list has no word that callers are likely to
// send for purposes of their own, such as "id" or "metadata".
var mistakenNames = map[protoreflect.Name][]string{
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

// units are what may follow the name of a duration.
var units = []string{"ms", "msec", "milli", "millisecond", "sec", "second", "min", "minute", "us", "ns", "duration"}

// meantField returns the field for which an unknown key is a likely mistake, or nil.
func meantField(fields protoreflect.FieldDescriptors, key string) protoreflect.FieldDescriptor {
	if key == "lease_ms" || key == "leaseMs" { // a field of responses, which callers may echo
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
		for _, name := range mistakenNames[field.Name()] {
			rest, ok := strings.CutPrefix(key, name)
			singular := strings.TrimSuffix(rest, "s")
			if ok && (singular == "" || isDuration(field) && (slices.Contains(units, rest) || slices.Contains(units, singular))) {
				return field
			}
		}
	}
	return nil
}

func isDuration(field protoreflect.FieldDescriptor) bool {
	return strings.HasSuffix(field.TextName(), "_ms")
}

// misnamedField leaves the value out of its error: it may be a session ID.
func misnamedField(key string, field protoreflect.FieldDescriptor) error {
	rule := fmt.Sprintf("the field is named %q", field.Name())
	if isDuration(field) {
		rule += ", and counts milliseconds"
	}
	return &quorumlock.InvalidError{What: "field", Value: fmt.Sprintf("%.64q", key), Rule: rule}
}
