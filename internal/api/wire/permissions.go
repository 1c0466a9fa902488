package wire

import "github.com/concord-kv/concord/kv"

// Keys selects one key, a range or a prefix.
type Keys struct {
	Key          *string `json:"key,omitempty"`
	KeyBase64    string  `json:"key_base64,omitempty"`
	End          *string `json:"end,omitempty" input:"nonzero"`
	EndBase64    string  `json:"end_base64,omitempty"`
	Prefix       *string `json:"prefix,omitempty" doc:"An empty prefix means all keys."`
	PrefixBase64 string  `json:"prefix_base64,omitempty"`
}

// Bytes returns the range that k selects: from key to end, as in [kv.Range].
func (k *Keys) Bytes() (key, end []byte, err error) {
	if key, err = BytesOf("key", k.Key, k.KeyBase64); err != nil {
		return nil, nil, err
	}
	if end, err = BytesOf("end", k.End, k.EndBase64); err != nil {
		return nil, nil, err
	}
	prefix, err := BytesOf("prefix", k.Prefix, k.PrefixBase64)
	if err != nil {
		return nil, nil, err
	}
	switch {
	case prefix != nil && (key != nil || end != nil):
		return nil, nil, kv.Errorf(kv.InvalidArgument, "the field \"prefix\" cannot be combined with the field \"key\" or \"end\"")
	case prefix != nil && len(prefix) == 0:
		return []byte{0}, []byte{0}, nil // all keys
	case prefix != nil:
		return prefix, kv.Prefix(prefix), nil
	case len(key) == 0:
		return nil, nil, kv.Errorf(kv.InvalidArgument, "missing key: set key, key and end, or prefix")
	}
	return key, end, nil
}

// KeysOf returns the JSON form of the range from key to end.
func KeysOf(key, end []byte) (k Keys) {
	k.Key, k.KeyBase64 = TextOf(key)
	if len(end) > 0 {
		k.End, k.EndBase64 = TextOf(end)
	}
	return k
}

// Permission allows access to keys.
type Permission struct {
	_      struct{} `doc:"Access to one key, to the keys from key to end (exclusive), or, only in requests, to all keys with a prefix. An end that is one zero byte means all keys from key on. Keys that are not valid UTF-8 use the fields with _base64."`
	Access string   `json:"access" schema:"enum: [read, write, readwrite]"`
	Keys
}

// FromPermission returns the JSON form of a permission.
func FromPermission(p kv.Permission) Permission {
	return Permission{Access: p.Access.String(), Keys: KeysOf(p.Key, p.End)}
}

// ToPermission is the inverse of [FromPermission].
func ToPermission(p *Permission) (out kv.Permission, err error) {
	if out.Access, err = ToAccess(p.Access); err == nil {
		out.Key, out.End, err = p.Bytes()
	}
	return out, err
}

// ToAccess is the inverse of [kv.Access.String].
func ToAccess(text string) (a kv.Access, err error) {
	for a = kv.ReadAccess; a <= kv.ReadWriteAccess; a++ {
		if a.String() == text {
			return a, nil
		}
	}
	return a, kv.Errorf(kv.InvalidArgument, "invalid access %q: must be read, write or readwrite", text)
}

func fromPermissions(all []kv.Permission) []Permission {
	out := make([]Permission, len(all))
	for i, p := range all {
		out[i] = FromPermission(p)
	}
	return out
}

func toPermissions(all []Permission) (out []kv.Permission, err error) {
	for i := range all {
		p, err := ToPermission(&all[i])
		if err != nil {
			return nil, err
		}
		out = append(out, p)
	}
	return out, nil
}

// AccessQuestion asks whether a user or token has a permission.
type AccessQuestion struct {
	_   struct{} `doc:"A user or token, and the access to check, with the fields of the schema Permission."`
	Who string   `json:"who" doc:"A user name, or the ID, SHA-256 or name of an access token. If both exist, the prefix user: or token: selects one."`
	Permission
}

// Rule is a permission, together with the name of the role that grants it.
type Rule struct {
	_    struct{} `doc:"A permission and its role."`
	Role string   `json:"role" doc:"Empty for a permission of the token itself."`
	Permission
}

// AccessResult explains why an access is allowed or denied.
type AccessResult struct {
	Allowed bool        `json:"allowed"`
	Because string      `json:"because" schema:"enum: [authentication is off, role root, permissions, no permission, unknown user or token]"`
	Rules   []Rule      `json:"rules" doc:"The permissions that together allow the access."`
	Missing *Permission `json:"missing" doc:"The first key without permission; null if the access is allowed."`
	Header
}

// FromDecision returns the JSON form of a decision.
func FromDecision(d *kv.AccessDecision) AccessResult {
	out := AccessResult{Allowed: d.Allowed, Because: d.Because.String(), Rules: []Rule{}, Header: FromHeader(d.Header)}
	for _, r := range d.Rules {
		out.Rules = append(out.Rules, Rule{Role: r.Role, Permission: FromPermission(r.Permission)})
	}
	if d.Because == kv.ReasonNoPermission {
		out.Missing = new(FromPermission(kv.Permission{Access: d.MissingAccess, Key: d.Missing}))
	}
	return out
}

// ToDecision is the inverse of [FromDecision].
func ToDecision(r *AccessResult) (kv.AccessDecision, error) {
	d := kv.AccessDecision{Header: ToHeader(r.Header), Allowed: r.Allowed, Because: kv.ReasonUnknownCaller}
	for because := range kv.ReasonUnknownCaller {
		if because.String() == r.Because {
			d.Because = because
		}
	}
	for i := range r.Rules {
		p, err := ToPermission(&r.Rules[i].Permission)
		if err != nil {
			return kv.AccessDecision{}, incompatible("permission")
		}
		d.Rules = append(d.Rules, kv.Rule{Role: r.Rules[i].Role, Permission: p})
	}
	if r.Missing != nil {
		p, err := ToPermission(r.Missing)
		if err != nil {
			return kv.AccessDecision{}, incompatible("permission")
		}
		d.Missing, d.MissingAccess = p.Key, p.Access
	}
	return d, nil
}
