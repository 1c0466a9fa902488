package render

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/service"
)

// instance is a service instance, as the template function "service" returns it.
type instance struct {
	// Node exists for compatibility with Consul, where it names a machine. Here it is the ID of the
	// service instance, restricted to the characters that proxies accept in a server name.
	Node, NodeID, NodeAddress string
	ServiceMeta               map[string]string
	Address                   string
	ID, Name                  string
	Tags                      tags
	Status                    string
	Port                      int
	Weights                   struct{ Passing, Warning int }
	// HostPort is ADDRESS:PORT, with brackets around an IPv6 address. consul-template lacks it.
	HostPort       string `json:"-" yaml:"-" toml:"-"`
	consulInstance `yaml:",inline"`
}

// consulInstance exists for compatibility with consul-template. It contains the fields of a service
// instance that Consul has and Concord lacks; see [consulPair].
type consulInstance struct {
	NodeTaggedAddresses, NodeMeta, ServiceTaggedAddresses map[string]string
	Checks                                                []struct{}
}

var errOneAddress = errors.New("an instance has only one address in Concord; use Address, or store another one in ServiceMeta")

// NodeTaggedAddresses returns an error.
func (*instance) NodeTaggedAddresses() (any, error) { return nil, errOneAddress }

// ServiceTaggedAddresses returns an error.
func (*instance) ServiceTaggedAddresses() (any, error) { return nil, errOneAddress }

// NodeMeta returns an error.
func (*instance) NodeMeta() (any, error) {
	return nil, errors.New("there are no nodes in Concord; register the instance with metadata, and use ServiceMeta")
}

// Checks returns an error.
func (*instance) Checks() (any, error) {
	return nil, errors.New("a template cannot read the check of an instance; use Status")
}

// summary describes one service in the list that the template function "services" returns.
type summary struct {
	Name string
	Tags tags
}

// tags is sorted.
type tags []string

// Contains reports whether t includes tag. It exists for old templates; newer ones use the template
// function "contains".
func (t tags) Contains(tag string) bool { return slices.Contains(t, tag) }

func sortedTags(all []string) tags {
	sorted := append(tags{}, all...)
	slices.Sort(sorted)
	return slices.Compact(sorted)
}

// These are Consul's names for the health states of a service instance. Consul's state "warning"
// never occurs in Concord.
const passing, critical, maintenance = "passing", "critical", "maintenance"

var (
	filters         = []string{"any", passing, "warning", critical, maintenance}
	notInServerName = regexp.MustCompile(`[^\w.:-]`)
	notInGroupName  = regexp.MustCompile(`[^\w-]`)
)

// query is the parsed argument of the template function "service". The syntax is
// [TAG.]NAME[@DATACENTER][|STATE,STATE].
type query struct {
	name    string
	written string // the name as written in the template, not converted to lower case
	tags    []string
	states  []string
}

func (t *Template) parseQuery(text string) (q query, err error) {
	text, states, _ := strings.Cut(text, "|")
	if text, err = t.cutDatacenter(text); err != nil {
		return q, err
	}
	if strings.ContainsAny(text, "?~") {
		return q, errNoScopes
	}
	if dot := strings.LastIndexByte(text, '.'); dot >= 0 {
		tag := text[:dot]
		// The text before the last dot is a tag that filters the service instances. Reject a
		// malformed tag, such as "web@eu", because it would silently match no instance.
		if tag == "" || tag != strings.TrimSpace(tag) || strings.Contains(tag, "@") {
			return q, fmt.Errorf("invalid tag %q: must not be empty, contain @, or start or end with white space", tag)
		}
		q.tags, text = []string{tag}, text[dot+1:]
	}
	for state := range strings.SplitSeq(cmp.Or(states, passing), ",") {
		state = strings.TrimSpace(state)
		if !slices.Contains(filters, state) {
			return q, fmt.Errorf("invalid state %q: must be one of %s", state, strings.Join(filters, ", "))
		}
		q.states = append(q.states, state)
	}
	q.written = text
	q.name, err = service.ParseName(text)
	return q, err
}

func (e *execution) service(arguments ...string) ([]*instance, error) {
	q, err := e.template.parseQuery(strings.Join(arguments, "|"))
	if err != nil {
		return nil, err
	}
	if q.written != q.name && e.template.usesName {
		e.warn("the names of services are stored in lower case, so .Name of %q is %q", q.written, q.name)
	}
	s, known := e.services[q.name]
	if !known {
		if _, err := e.readServices(servicekey.ServicePrefix(q.name)); err != nil {
			return nil, err
		}
		s = e.services[q.name]
	}
	for _, k := range s.Invalid {
		e.warn("the key %q is ignored: %s", k.Key, k.Reason)
	}
	healthy := map[string]bool{}
	for _, in := range s.Healthy() {
		healthy[in.ID] = true
	}
	selected, nodes := []*instance{}, nodeNames(s.Instances)
	for _, in := range s.WithTags(q.tags...).Instances {
		if status := statusOf(&in, healthy[in.ID]); slices.Contains(q.states, status) || slices.Contains(q.states, "any") {
			selected = append(selected, newInstance(&in, nodes[in.ID], status))
		}
	}
	return selected, nil
}

// statusOf returns the Consul health status of an instance. The status is "passing" for exactly the
// instances that DNS responses contain.
func statusOf(in *service.Instance, healthy bool) string {
	switch {
	case healthy:
		return passing
	case in.Disabled:
		return maintenance
	}
	return critical
}

// nodeNames maps each instance ID to a unique name that proxies accept as a server name. Invalid
// characters become "_". Valid IDs stay unchanged.
func nodeNames(instances []service.Instance) map[string]string {
	names, taken, suffix := map[string]string{}, map[string]bool{}, map[string]int{}
	for i := range instances {
		taken[instances[i].ID] = true
	}
	for i := range instances {
		id := instances[i].ID
		base := notInServerName.ReplaceAllString(id, "_")
		name := base
		for base != id && taken[name] {
			suffix[base]++
			name = base + "_" + strconv.Itoa(suffix[base]+1)
		}
		names[id], taken[name] = name, true
	}
	return names
}

func newInstance(in *service.Instance, node, status string) *instance {
	out := &instance{
		Node: node, NodeID: in.ID, NodeAddress: in.Address, ServiceMeta: in.Meta, Address: in.Address,
		ID: in.ID, Name: in.Service, Tags: sortedTags(in.Tags), Status: status, Port: in.Port, HostPort: in.HostPort(),
	}
	out.Weights.Passing, out.Weights.Warning = in.Weight, in.Weight
	return out
}

// readServices loads the services that are stored under a key prefix into e.services. It returns
// their names, sorted.
func (e *execution) readServices(prefix string) ([]string, error) {
	keys, err := e.snapshot.Prefix(e.ctx, prefix)
	var c service.Catalog
	for _, k := range keys {
		c.Put(k)
	}
	for _, name := range c.Names() {
		e.services[name] = c.Service(name)
	}
	return c.Names(), err
}

func (e *execution) allServices(arguments ...string) ([]*summary, error) {
	if rest, err := e.template.cutDatacenter(strings.Join(arguments, "")); err != nil || rest != "" {
		return nil, cmp.Or(err, errors.New("the only argument is @DATACENTER"))
	}
	names, err := e.readServices(service.Prefix)
	all := []*summary{}
	for _, name := range names {
		var used []string
		for _, in := range e.services[name].Instances {
			used = append(used, in.Tags...)
		}
		if len(e.services[name].Instances) > 0 {
			all = append(all, &summary{Name: name, Tags: sortedTags(used)})
		}
	}
	return all, err
}

func byTag(list any) (map[string][]any, error) {
	groups := map[string][]any{}
	add := func(item any, t tags) {
		for _, tag := range t {
			groups[tag] = append(groups[tag], item)
		}
	}
	switch list := list.(type) {
	case []*instance:
		for _, in := range list {
			add(in, in.Tags)
		}
	case []*summary:
		for _, s := range list {
			add(s, s.Tags)
		}
	default:
		return nil, errors.New("the argument must be a result of service or services")
	}
	return groups, nil
}

func byPort(instances []*instance) map[int][]any {
	groups := map[int][]any{}
	for _, in := range instances {
		groups[in.Port] = append(groups[in.Port], in)
	}
	return groups
}

// byMeta groups service instances by the values of some metadata fields. The first argument lists
// these fields, as in "zone,rack|int". The suffix "|int" marks a number, which is padded to five
// digits in the group's name.
func byMeta(names string, instances []*instance) (map[string][]*instance, error) {
	groups := map[string][]*instance{}
	for _, in := range instances {
		var parts []string
		for name := range strings.SplitSeq(names, ",") {
			name, numeric := strings.CutSuffix(name, "|int")
			part := cmp.Or(in.ServiceMeta[name], "_no_"+name+"_")
			if numeric {
				n, err := strconv.Atoi(cmp.Or(in.ServiceMeta[name], "0"))
				if err != nil {
					return nil, fmt.Errorf("the metadata %q of the instance %s is not a whole number", name, in.ID)
				}
				part = fmt.Sprintf("%05d", n)
			}
			parts = append(parts, notInGroupName.ReplaceAllString(part, "_"))
		}
		group := strings.Join(parts, "_")
		groups[group] = append(groups[group], in)
	}
	return groups, nil
}
