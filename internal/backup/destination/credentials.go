package destination

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"

	"github.com/concord-kv/concord/internal/text/textfile"
)

const (
	// credentialsAge is how long credentials are cached. They are then read again, because the
	// credentials file may have been replaced.
	credentialsAge = time.Minute
	// roleTimeout limits a request for the credentials of the machine's IAM role. The limit is
	// necessary because such a request receives no response on a machine outside of a cloud.
	roleTimeout = 5 * time.Second
	// maxSecrets is how many secrets are remembered so that they can be removed from error
	// messages. This is enough for two sets of credentials: each has three values, stored both
	// plain and URL-encoded.
	maxSecrets = 12
)

// credentialSource looks for S3 credentials in the same order as the AWS tools: in environment
// variables, in the shared credentials file, and from the IAM role of the pod, container or
// instance. It does not use credentials.Chain, because that would hide all errors and send
// anonymous requests.
type credentialSource struct {
	file, region string
	transport    *http.Transport

	mu      sync.Mutex
	expires time.Time
	secrets []string
}

func (c *credentialSource) IsExpired() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !time.Now().Before(c.expires)
}

func (c *credentialSource) Retrieve() (credentials.Value, error) {
	return c.RetrieveWithCredContext(nil)
}

func (c *credentialSource) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := c.find(cc)
	if err != nil {
		return v, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expires = time.Now().Add(credentialsAge)
	if !v.Expiration.IsZero() {
		c.expires = time.Now().Add(time.Until(v.Expiration) / 2)
	}
	for _, secret := range []string{v.SessionToken, v.SecretAccessKey, v.AccessKeyID} {
		for _, form := range []string{secret, url.QueryEscape(secret)} {
			// Do not redact values with fewer than 8 characters. They are too short to be real
			// secrets, and replacing them would make error messages unreadable.
			if len(form) >= 8 && !slices.Contains(c.secrets, form) {
				c.secrets = append(c.secrets, form)
			}
		}
	}
	c.secrets = c.secrets[max(0, len(c.secrets)-maxSecrets):]
	return v, nil
}

// redact removes the credentials from a text.
func (c *credentialSource) redact(text string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, secret := range c.secrets {
		text = strings.ReplaceAll(text, secret, "[hidden]")
	}
	return text
}

func (c *credentialSource) find(cc *credentials.CredContext) (credentials.Value, error) {
	if c.file != "" {
		return fromFile(c.file, cc)
	}
	v, _ := new(credentials.EnvAWS).RetrieveWithCredContext(cc) // never returns an error
	v.AccessKeyID = strings.TrimSpace(v.AccessKeyID)
	v.SecretAccessKey = strings.TrimSpace(v.SecretAccessKey)
	v.SessionToken = strings.TrimSpace(v.SessionToken)
	switch {
	case v.AccessKeyID != "" && v.SecretAccessKey != "":
		return v, nil
	case v.AccessKeyID != "" || v.SecretAccessKey != "":
		return v, errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set; set both")
	}
	v, err := fromFile("", cc)
	// If the user has selected or configured an AWS credentials file, report the error from that
	// file instead of falling back to the machine's IAM role.
	fileSelected := os.Getenv("AWS_PROFILE") != "" || os.Getenv("AWS_SHARED_CREDENTIALS_FILE") != ""
	if err == nil || fileSelected || hasDefaultProfile() {
		return v, err
	}
	v, err = c.fromRole(cc)
	if err != nil {
		return v, fmt.Errorf("no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or specify a credentials file; "+
			"the machine has no role: %w", err)
	}
	return v, nil
}

// hasDefaultProfile reports whether the default profile in the AWS configuration files contains
// settings for credentials, even invalid ones. A profile with only a region does not count, because
// that is common on a machine that uses an IAM role.
func hasDefaultProfile() bool {
	isCredential := func(name string) bool {
		return strings.HasPrefix(name, "aws_") || strings.HasPrefix(name, "sso_") || name == "credential_process"
	}
	mayBeCredential := func(name string) bool { return name != "region" && name != "output" }
	return hasDefaultSetting(inHome("credentials"), mayBeCredential) ||
		hasDefaultSetting(configFile(), isCredential)
}

// hasDefaultSetting reports whether the default profile in an AWS configuration file has a setting
// for which match(name) is true. It also returns true if the file exists but cannot be read or
// parsed.
func hasDefaultSetting(path string, match func(name string) bool) bool {
	if _, err := os.Stat(path); err != nil { // also if a service has no access to the home directory
		return false
	}
	data, readErr := os.ReadFile(path)
	file, err := ini.InsensitiveLoad([]byte(textfile.Decode(data)))
	return readErr != nil || err != nil ||
		slices.ContainsFunc(append(file.Section("default").KeyStrings(), file.Section("profile default").KeyStrings()...), match)
}

// fromFile reads S3 credentials from a file in the format of ~/.aws/credentials. If name is empty,
// it reads the default files of the AWS tools.
func fromFile(name string, cc *credentials.CredContext) (credentials.Value, error) {
	v, err := (&credentials.FileAWSCredentials{Filename: name}).RetrieveWithCredContext(cc)
	if err == nil && v.AccessKeyID != "" && v.SecretAccessKey != "" {
		return v, nil
	}
	files := []string{name}
	if name == "" {
		files = []string{configFile(), sharedCredentialsFile()}
	}
	profile, invalid := loadProfile(files...)
	if invalid != nil {
		return v, invalid
	}
	if cause := profile.explain(err); cause != nil {
		return v, fmt.Errorf("no credentials for S3 from the AWS profile %q: %w", profileName(), cause)
	}
	if _, unreadable := errors.AsType[*fs.PathError](err); unreadable {
		return v, fmt.Errorf("read the credentials for S3: %w", err)
	}
	return v, invalidFile(cmp.Or(name, os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), "~/.aws/credentials"))
}

// invalidFile returns the error for a file that has no access keys or cannot be parsed.
func invalidFile(path string) error {
	return fmt.Errorf("%s must be a UTF-8 file with the section [%s] and the settings aws_access_key_id and aws_secret_access_key",
		path, profileName())
}

func (c *credentialSource) fromRole(cc *credentials.CredContext) (credentials.Value, error) {
	transport := c.transport.Clone()
	transport.DisableKeepAlives = true
	role := credentials.IAM{Client: &http.Client{Transport: transport, Timeout: roleTimeout}, Region: c.region}
	switch {
	case os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		role.Endpoint = os.Getenv("AWS_ENDPOINT_URL_STS")
	case os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != "" || os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI") != "":
		transport.Proxy = nil
	case strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return credentials.Value{}, errors.New("AWS_EC2_METADATA_DISABLED is set")
	default:
		transport.Proxy = nil // a proxy would return the credentials of its own machine
		role.Endpoint = strings.TrimSuffix(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")
	}
	return role.RetrieveWithCredContext(cc)
}
