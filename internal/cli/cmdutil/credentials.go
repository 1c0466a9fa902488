package cmdutil

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/internal/setup/jwtsource"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

type credentials struct{ user, token, tokenFile, jwtSource string }

// addCredentialFlags adds the flags that identify the caller. The flags do not use the environment
// variables as default values, because the help prints default values and would reveal the secrets.
func (env *Env) addCredentialFlags(flags *pflag.FlagSet) {
	flags.StringVar(&env.credentials.user, "user", "", "user as NAME (CONCORD_USER), with the password in CONCORD_PASSWORD or from a "+
		"prompt; or as NAME:PASSWORD, which other users of this machine can see")
	flags.StringVar(&env.credentials.token, "token", "",
		"access token or login token (CONCORD_TOKEN), which other users of this machine can see; --token-file is safer")
	flags.StringVar(&env.credentials.tokenFile, "token-file", "", "file with the token, which only its owner can read (CONCORD_TOKEN_FILE)")
	flags.StringVar(&env.credentials.jwtSource, "jwt-source", "",
		"log in with the JWT of a pod or a CI job: file:PATH, env:VARIABLE or github:AUDIENCE (CONCORD_JWT_SOURCE)")
}

// credentialVariables returns the first of these variables that is set: CONCORD_TOKEN,
// CONCORD_TOKEN_FILE, CONCORD_JWT_SOURCE, CONCORD_USER.
func credentialVariables() credentials {
	if token := os.Getenv(envvar.Token); token != "" {
		return credentials{token: token}
	}
	if file := os.Getenv(envvar.TokenFile); file != "" {
		return credentials{tokenFile: file}
	}
	if source := os.Getenv(envvar.JWTSource); source != "" {
		return credentials{jwtSource: source}
	}
	return credentials{user: os.Getenv(envvar.User)}
}

// resolve returns the credentials that c specifies: a user (NAME or NAME:PASSWORD), a token, or a
// JWT source. At most one of them is set.
func (c credentials) resolve() (user, token, jwtSource string, err error) {
	switch {
	case c.user != "" && c.token != "":
		return "", "", "", usererr.Usagef("--user and --token cannot be combined")
	case c.tokenFile != "" && (c.user != "" || c.token != ""):
		return "", "", "", usererr.Usagef("--token-file cannot be combined with --user or --token")
	case c.jwtSource != "" && c.user+c.token+c.tokenFile != "":
		return "", "", "", usererr.Usagef("--jwt-source cannot be combined with --user, --token or --token-file")
	case c.tokenFile != "":
		c.token, err = readTokenFile(c.tokenFile, childprocess.OpenInput)
	}
	if strings.HasPrefix(c.token, kv.TokenPrefix) {
		_, err = ParseAccessToken(c.token)
	}
	return c.user, c.token, jwtsource.Absolute(c.jwtSource), err
}

// setCredentials sets the user or token in cfg, from the flags or else from the variables.
func (env *Env) setCredentials(cfg *client.Config) error {
	given := env.credentials
	if given == (credentials{}) {
		given = credentialVariables()
	}
	user, token, jwtSource, err := given.resolve()
	cfg.LoadToken = env.tokenLoader(given.tokenFile)
	cfg.Token, cfg.JWTSource = token, jwtSource
	if err == nil && user != "" {
		cfg.User, cfg.Password, err = env.ReadPassword(user, envvar.Password, "")
	}
	return err
}

// ReadPassword splits a NAME:PASSWORD argument. For a plain NAME, it reads the password from the
// given environment variable, or prompts for it. The suffix is shown after the name in the prompt.
func (std Streams) ReadPassword(user, variable, suffix string) (name, password string, err error) {
	name, password, found := strings.Cut(user, ":")
	if found {
		return name, password, nil
	}
	password, found = os.LookupEnv(variable)
	if found {
		return name, password, nil
	}
	terminal := output.Terminal(std.In)
	if terminal == nil {
		return name, "", usererr.Usagef("missing password of user %s%s: set %s, or run the command on a terminal", name, suffix, variable)
	}
	password, err = promptPassword(terminal, std.Err, "Password of "+name+suffix)
	return name, password, err
}

// tokenLoader returns the function for [client.Config.LoadToken], which reads the token file again.
// It returns nil unless path is a regular file, because a pipe cannot be read twice.
func (env *Env) tokenLoader(path string) func() string {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	// Do not use OpenInput, which exits the process if a signal arrives during the read. This
	// process may hold a lock that it must release first.
	open := func(path string) (io.Reader, func() error, error) {
		f, err := os.Open(path)
		return f, f.Close, err
	}
	var reported atomic.Value // the last problem
	return func() string {
		token, err := readTokenFile(path, open)
		if err == nil && strings.HasPrefix(token, kv.TokenPrefix) {
			_, err = ParseAccessToken(token)
		}
		if problem := fmt.Sprint(err); reported.Swap(problem) != problem && err != nil {
			fmt.Fprintf(env.Err, "warning: the command keeps its old token: %s\n", problem)
		}
		return token
	}
}

// readTokenFile returns the first line of a file. It fails if other users can read the file.
func readTokenFile(path string, open func(string) (io.Reader, func() error, error)) (string, error) {
	f, closeFile, err := open(path)
	if err != nil {
		return "", fmt.Errorf("read token file: %w", err)
	}
	defer closeFile()
	err = certs.CheckSecretFile(path)
	if exposed := (*certs.ExposedError)(nil); errors.As(err, &exposed) {
		return "", usererr.Usage(
			fmt.Errorf("other users can access the token file %s: its mode is %04o", path, exposed.Mode.Perm()),
			"Run 'chmod 600 "+path+"'. If another user may have read the file, revoke the token and create a new one.",
		)
	} else if err != nil {
		return "", fmt.Errorf("read token file: %w", err)
	}
	return ReadFirstLine(f, "token file "+path+" is empty")
}

// ReadFirstLine returns the first line that is neither blank nor a comment. If there is none, it
// fails with the given message.
func ReadFirstLine(r io.Reader, empty string) (string, error) {
	line, err := textfile.FirstLine(r, textfile.Content)
	if err != nil {
		return "", fmt.Errorf("read token: %w", err)
	}
	if line == "" {
		return "", usererr.Usagef("%s", empty)
	}
	return line, nil
}

// ParseAccessToken returns the ID of an access token. If the token is invalid, the error advises
// the user to copy it again, because the usual cause is an incomplete copy.
func ParseAccessToken(secret string) (kv.TokenID, error) {
	id, err := kv.ParseSecretToken(secret)
	switch {
	case err != nil && strings.HasPrefix(secret, invitation.JoinPrefix):
		err = usererr.WithHint(err, "This is a join token, which only 'concord join' accepts.")
	case err != nil && strings.HasPrefix(secret, invitation.LoginPrefix):
		err = usererr.WithHint(err, "This is a login code. Run 'concord login', and paste it at the prompt.")
	case err != nil:
		err = usererr.WithHint(err, fmt.Sprintf("Copy the token again. It consists of %s and %d letters and digits.",
			kv.TokenPrefix, kv.SecretLength-len(kv.TokenPrefix)))
	}
	return id, err
}

// ReadSecret prompts for a line that the terminal does not display. Without a terminal, it returns
// the first line of standard input.
func (std Streams) ReadSecret(prompt string) (string, error) {
	if terminal := output.Terminal(std.In); terminal != nil {
		return promptPassword(terminal, std.Err, prompt)
	}
	return ReadFirstLine(std.In, "standard input is empty")
}

// ReadNewPassword prompts for a new password twice. Without a terminal, it returns the
// first line of standard input.
func (std Streams) ReadNewPassword(prompt string) (string, error) {
	terminal := output.Terminal(std.In)
	if terminal == nil {
		line, err := textfile.FirstLine(std.In, func(line string) string { return strings.TrimRight(line, "\r\n") })
		switch {
		case err != nil:
			return "", fmt.Errorf("read password: %w", err)
		case line == "":
			return "", missingPassword("no password in standard input")
		case !utf8.ValidString(line):
			return "", usererr.Usagef("invalid password in standard input: it is not in UTF-8")
		}
		return line, nil
	}
	password, err := promptPassword(terminal, std.Err, prompt)
	if err != nil {
		return "", err
	}
	again, err := promptPassword(terminal, std.Err, "Repeat the password")
	switch {
	case err != nil:
		return "", err
	case password != again:
		return "", usererr.Usagef("the two passwords are different")
	case password == "":
		return "", missingPassword("the password is empty")
	}
	return password, nil
}

func missingPassword(text string) error {
	return usererr.Usage(errors.New(text),
		"Enter the password at the prompt, or read it from a file: 'concord user add NAME < password-file'. "+
			"'concord user add NAME --no-password' adds a user without a password.")
}

// promptPassword reads a password from the terminal without echoing it. If a signal arrives
// meanwhile, it restores the terminal settings and ends the process.
func promptPassword(terminal *os.File, out io.Writer, prompt string) (string, error) {
	fd := int(terminal.Fd())
	state, err := term.GetState(fd)
	if err != nil {
		return "", fmt.Errorf("read password: %w", err)
	}
	fmt.Fprint(out, prompt+": ")
	defer fmt.Fprintln(out)
	defer childprocess.ExitOnSignal(func() {
		_ = term.Restore(fd, state) // fails if the terminal was closed
		fmt.Fprintln(out)
	})()
	line, err := readHiddenLine(fd)
	if err != nil {
		return "", fmt.Errorf("read password: %w", err)
	}
	return string(line), nil
}
