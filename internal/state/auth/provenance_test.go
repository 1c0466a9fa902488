package auth

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func FuzzProvenances(f *testing.F) {
	plain, err := New().Bootstrap(tokenID(1), 0)
	if err != nil {
		f.Fatal(err)
	}
	root := []string{kv.RootName}
	tables, err := plain.CreateMachineToken(&kv.AccessToken{ID: tokenID(1), Roles: root, Machine: "n1"})
	if err != nil || !bytes.Equal(tables.Append(nil), plain.Append(nil)) || plain.AppendProvenances(nil) != nil {
		f.Fatalf("the machine has changed the encoding of older levels, or the error is %v", err)
	}
	if tables, err = tables.CreateAccessToken(&kv.AccessToken{ID: tokenID(2), Roles: root, Creator: "token:root", Origin: "n1"}); err != nil {
		f.Fatal(err)
	}
	valid := tables.AppendProvenances(nil)
	f.Add(valid)
	f.Add(valid[:len(valid)-1])
	f.Add(append(valid, valid...))
	f.Fuzz(func(t *testing.T, data []byte) {
		decoded, _, err := Decode(encode(tables, nil), false)
		if err != nil {
			t.Fatal(err)
		}
		err = decoded.DecodeProvenances(data)
		if bytes.Equal(data, valid) && (err != nil || !reflect.DeepEqual(decoded.AccessTokens(), tables.AccessTokens())) {
			t.Errorf("got %+v and the error %v, want %+v", decoded.AccessTokens(), err, tables.AccessTokens())
		}
	})
}
