// Package kinds declares each kind of finding, with all its properties. docs/reference/diagnosis.md
// is generated from the declarations.
package kinds

//go:generate go test -run TestReferenceOfKinds .. -update

// The severities. A critical finding or a warning means that a person must act.
const (
	Critical = "critical"
	Warning  = "warning"
	Info     = "info"
)

// Kind describes the findings of one name.
type Kind struct {
	Name, Severity string
	Rank           int // the most severe kind has the lowest
	Traits         Traits
	// Streak is the number of consecutive measurements that must find the problem. It is set if the
	// problem also occurs for a moment in a healthy cluster, for example at a start.
	Streak int
	// The kinds that the problem can cause on the same member, and anywhere in the cluster.
	OnMember, InCluster []string
	// Action is also the next step of a finding whose source gives none.
	Meaning, Action string
}

// Traits is a set of properties of a [Kind].
type Traits uint

const (
	OfMember        Traits = 1 << iota // the subject is the name of a member, unless it is empty
	Event                              // it has no duration
	FromLoad                           // a busy caller can cause it
	Lingers                            // a single measurement can miss it, for example by packet loss
	EndsWithRemoval                    // the removal of its member ends it
	ShowsLastError                     // it measures a state, whose cause may be in the member's log
	Silent                             // its member does not answer the others, but may answer a client
	Isolates                           // it can explain why its member is silent
	Local                              // the machine of its member may know the cause
	PerReason                          // the errors of a caller are one finding for each reason
	Occasional                         // a healthy program causes such events too
)

var all, byName = declare()

func declare() (all []Kind, byName map[string]*Kind) {
	byName = map[string]*Kind{}
	add := func(severity string, declared []Kind) {
		for _, k := range declared {
			k.Severity = severity
			k.Rank = len(all)
			all = append(all, k)
			byName[k.Name] = &k
		}
	}
	add(Critical, criticalKinds)
	add(Warning, warningKinds)
	add(Warning, []Kind{{Action: "if it lasts, read the log of the leader and of the named members"}})
	add(Info, infoKinds)
	return all, byName
}

// All returns the kinds, the most severe first. The one without a name stands for unknown kinds.
func All() []Kind { return all }

// Of returns the declaration of a kind. An unknown one, as from a newer member, is the last
// warning.
func Of(name string) *Kind {
	if k := byName[name]; k != nil {
		return k
	}
	return byName[""]
}

// Has reports whether the named kind has a trait.
func Has(name string, trait Traits) bool { return Of(name).Traits&trait != 0 }

// ID is equal for all findings about the same problem.
type ID struct{ kind, subject, reason string }

// IDOf returns the ID of a finding.
func IDOf(kind, subject, cause string) ID {
	id := ID{kind: kind, subject: subject}
	if Has(kind, PerReason) {
		id.reason = cause
	}
	return id
}
