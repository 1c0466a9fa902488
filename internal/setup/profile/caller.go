package profile

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"

	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

// Caller describes the identity with which a command calls the cluster: a saved profile, and the
// flags that override the profile's credentials. It contains no secret.
type Caller struct {
	// Profile is the path of the profile.
	Profile string `json:"profile"`
	// Login, unless it is nil, overrides the user, the token and the JWT source that are saved in
	// the profile.
	Login *Login `json:"login,omitempty"`
	// Cert and Key, unless they are nil, override the paths of the client certificate and its key
	// that are saved in the profile.
	Cert *string `json:"tls_cert,omitempty"`
	Key  *string `json:"tls_key,omitempty"`
}

// Login is a user, a token or a JWT source. The zero value is an anonymous client.
type Login struct {
	User      string `json:"user,omitempty"`
	TokenFile string `json:"token_file,omitempty"`
	JWTSource string `json:"jwt_source,omitempty"`
	// Withheld is true if the parent's command line contained the token or the password, which is
	// not passed on to the child process.
	Withheld bool `json:"withheld,omitempty"`
}

// Variable encodes c as an environment variable for a child process, in the form NAME=VALUE.
func (c *Caller) Variable() string {
	data, _ := json.Marshal(c) // the types are valid
	return envvar.ProfileCaller + "=" + string(data)
}

// InheritedCaller returns the credentials that a parent process has passed in the environment. They
// override the credentials of the profile p.
func (p *Profile) InheritedCaller() (Caller, error) {
	var c Caller
	if text := os.Getenv(envvar.ProfileCaller); text != "" && json.Unmarshal([]byte(text), &c) != nil {
		return Caller{}, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "invalid value for %s", envvar.ProfileCaller),
			"unset the variable; only Concord sets it, for the programs that it starts")
	}
	own, _ := os.Stat(p.Path) // SameFile accepts nil
	other, _ := os.Stat(c.Profile)
	if c.Profile != p.Path && !os.SameFile(own, other) {
		c = Caller{}
	}
	c.Profile = p.Path
	return c, nil
}

// InheritCaller makes p use the credentials that a parent concord command got from its flags, if
// any. So if the parent runs with a restricted token, its child process does not fall back to the
// profile's token. After an error, p has no user and no token.
func (p *Profile) InheritCaller() error {
	c, err := p.InheritedCaller()
	if c.Cert != nil {
		p.Cert = *c.Cert
	}
	if c.Key != nil {
		p.Key = *c.Key
	}
	if err == nil && c.Login == nil {
		return nil
	}
	p.User, p.Token, p.JWTSource = "", "", ""
	switch {
	case err != nil:
		return err
	case c.Login.Withheld:
		return kv.WithNextStep(kv.Errorf(kv.InvalidArgument,
			"the parent command has replaced the credentials of the profile, and passes on no token or password from its command line"),
			"start the parent command with --token-file, or with --user NAME and CONCORD_PASSWORD")
	case c.Login.TokenFile == "":
		p.User, p.JWTSource = c.Login.User, c.Login.JWTSource
		return nil
	}
	data, err := readFile(c.Login.TokenFile)
	if err == nil {
		p.Token, err = textfile.FirstLine(bytes.NewReader(data), textfile.Content)
	}
	if err != nil {
		return fmt.Errorf("read the token file of the parent command: %w", err)
	}
	if p.Token == "" {
		return kv.Errorf(kv.InvalidArgument, "the token file %s of the parent command is empty", c.Login.TokenFile)
	}
	return nil
}
