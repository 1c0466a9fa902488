package invitation

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

func sample() (Token, Login) {
	target := Target{Cluster: 0xabc, Pin: [32]byte{1, 2, 3}, Endpoints: []string{"10.0.0.1:2379", "[2001:db8::1]:2379"}}
	return NewToken(target, []string{"n1.example.com:2380"}, time.Unix(1_800_000_000, 0), 2), Login{target, kv.NewSecretToken()}
}

func TestRoundTrip(t *testing.T) {
	token, login := sample()
	if got, err := ParseToken(token.Encode()); err != nil || !reflect.DeepEqual(got, token) {
		t.Errorf("ParseToken = %+v, %v; want %+v", got, err, token)
	}
	if got, err := ParseLogin(login.Encode()); err != nil || !reflect.DeepEqual(got, login) {
		t.Errorf("ParseLogin = %+v, %v; want %+v", got, err, login)
	}
	if _, err := ParseToken(login.Encode()); err == nil || !strings.Contains(err.Error(), "concord login") {
		t.Errorf("a login code as a join token: %v; want an error that names 'concord login'", err)
	}
	if _, err := ParseLogin(token.Encode()); err == nil || !strings.Contains(err.Error(), "concord join") {
		t.Errorf("a join token as a login code: %v; want an error that names 'concord join'", err)
	}
}

func TestDamagedToken(t *testing.T) {
	token, _ := sample()
	text := token.Encode()
	for i := range text {
		other := "a"
		if text[i] == 'a' {
			other = "b"
		}
		for _, damaged := range []string{text[:i], text[:i] + other + text[i+1:], text[:i] + "0" + text[i:], text[:i] + "+" + text[i:]} {
			_, err := ParseToken(damaged)
			if err == nil || kv.NextStep(err) == "" || strings.Contains(err.Error(), text[len(JoinPrefix):][:10]) {
				t.Fatalf("ParseToken(%q): %v; want an error with a next step and without the token", damaged, err)
			}
		}
	}
}

func TestTokenOfLargeCluster(t *testing.T) {
	var addrs []string
	for i := range 99 {
		addrs = append(addrs, fmt.Sprintf("member-%d.example.com:2379", i))
	}
	token := NewToken(Target{Endpoints: addrs}, addrs, time.Now(), MaxUses)
	got, err := ParseToken(token.Encode())
	if err != nil || len(got.Endpoints) < 7 || !reflect.DeepEqual(got.Entries(), token.Entries()) {
		t.Errorf("%d characters: %d endpoints, %v; want at least 7, and the same entries", len(token.Encode()), len(got.Endpoints), err)
	}
}

func TestEntriesDependOnAllFields(t *testing.T) {
	token, _ := sample()
	later, more := token, token
	later.Expires, more.Uses = token.Expires.Add(time.Hour), 3
	seen := map[kv.TokenID]bool{}
	for _, each := range []Token{token, later, more} {
		for _, id := range each.Entries() {
			seen[id] = true
		}
	}
	if len(seen) != 7 {
		t.Errorf("%d different entries, want 7", len(seen))
	}
}

// FuzzParse also passes its input with a valid checksum, which random text almost never has.
func FuzzParse(f *testing.F) {
	token, login := sample()
	for text, kind := range map[string]*format{token.Encode(): &joinFormat, login.Encode(): &loginFormat} {
		r, _ := kind.decode(text)
		f.Add([]byte(text))
		f.Add(r.rest)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		texts := []string{string(data)}
		if len(data) < MaxLength {
			texts = append(texts, joinFormat.encode(data), loginFormat.encode(data))
		}
		for _, text := range texts {
			if got, err := ParseToken(text); err == nil && (got.Encode() != text || len(got.Entries()) > MaxUses || len(got.Endpoints) == 0) {
				t.Errorf("ParseToken(%q) = %+v", text, got)
			}
			if got, err := ParseLogin(text); err == nil && (got.Encode() != text || len(got.Token) != kv.SecretLength) {
				t.Errorf("ParseLogin(%q) = %+v", text, got)
			}
		}
	})
}
