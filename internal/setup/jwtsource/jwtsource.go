// Package jwtsource reads the JWT with which a platform identifies a workload.
package jwtsource

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

const githubURL, githubToken = "ACTIONS_ID_TOKEN_REQUEST_URL", "ACTIONS_ID_TOKEN_REQUEST_TOKEN"

// Source returns the current JWT.
type Source func(context.Context) (string, error)

// Open returns a [Source] of JWTs. spec says where they come from: file:PATH, env:VARIABLE or
// github:AUDIENCE. Open fails if that place is unavailable, for example if the file is missing.
func Open(spec string) (source Source, err error) {
	kind, argument, _ := strings.Cut(Absolute(spec), ":")
	switch {
	case argument != "" && kind == "file":
		path := posix.AbsPath(argument)
		source = func(context.Context) (string, error) { return readFile(path) }
		_, err = os.Stat(argument)
	case argument != "" && kind == "env":
		source = func(context.Context) (string, error) { return checked(os.Getenv(argument), "the variable "+argument) }
		_, err = source(context.Background())
	case argument != "" && kind == "github":
		source = func(ctx context.Context) (string, error) { return askGitHub(ctx, argument) }
		if os.Getenv(githubURL) == "" {
			err = errors.New(githubURL + " is not set; give the job the permission 'id-token: write'")
		}
	}
	if source == nil || trust.IsJWT(filepath.Base(argument)) { // the message must not repeat a JWT
		err = errors.New("write file:PATH, env:VARIABLE or github:AUDIENCE")
	}
	if err != nil {
		return nil, kv.Errorf(kv.InvalidArgument, "invalid JWT source: %v", err)
	}
	return source, nil
}

// Absolute makes the path in a source of the form file:PATH absolute, so that it remains valid in
// another working directory. It returns other sources unchanged.
func Absolute(spec string) string {
	if path, ok := strings.CutPrefix(spec, "file:"); ok && path != "" {
		if full, err := filepath.Abs(path); err == nil {
			return "file:" + full
		}
	}
	return spec
}

// checked returns the trimmed text if it looks like a JWT, and otherwise an error. This avoids
// sending some other secret, or a partly written file, to a member.
func checked(text, origin string) (string, error) {
	text = strings.TrimSpace(text)
	if !trust.IsJWT(text) {
		return "", errors.New(origin + " contains no JWT")
	}
	return text, nil
}

// readFile reads a JWT from a file. It does not check the file's permissions, because Kubernetes
// makes its tokens readable for all users of a pod.
func readFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	line, err := textfile.FirstLine(f, textfile.Content)
	if err != nil {
		return "", err
	}
	return checked(line, "the file "+path)
}

func askGitHub(ctx context.Context, audience string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, os.Getenv(githubURL), nil)
	if err != nil {
		return "", err
	}
	query := request.URL.Query()
	query.Set("audience", audience)
	request.URL.RawQuery, request.Close = query.Encode(), true
	request.Header.Set("Authorization", "Bearer "+os.Getenv(githubToken))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	context.AfterFunc(ctx, func() { _ = response.Body.Close() }) // with status 101, the body ignores ctx
	var body struct{ Value string }
	_ = json.NewDecoder(io.LimitReader(response.Body, 2*trust.MaxJWTBytes)).Decode(&body) // an error leaves no JWT
	return checked(body.Value, fmt.Sprintf("the response of GitHub with the status %d", response.StatusCode))
}
