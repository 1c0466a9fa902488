package destination

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"gopkg.in/ini.v1"
)

// awsProfile contains the settings of the selected profile in the files of the AWS tools. Nested
// settings, such as those below "s3", have their own name as the key.
type awsProfile map[string]string

func profileName() string { return cmp.Or(os.Getenv("AWS_PROFILE"), "default") }

func configFile() string { return cmp.Or(os.Getenv("AWS_CONFIG_FILE"), inHome("config")) }

func sharedCredentialsFile() string {
	return cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), inHome("credentials"))
}

// inHome returns the path of a file in ~/.aws, or "" if the user has no home directory.
func inHome(name string) string {
	home, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	return filepath.Join(home, ".aws", name)
}

// loadProfile reads the selected profile from the files that are readable. Later files take
// precedence. The error names a file that cannot be parsed; the profile then has the other files.
func loadProfile(paths ...string) (p awsProfile, invalid error) {
	p = awsProfile{}
	for _, path := range paths {
		data, err := os.ReadFile(path)
		if err != nil {
			continue
		}
		file, err := ini.Load(data)
		switch { // the error of the parser contains lines of the file
		case err == nil:
			maps.Copy(p, file.Section(profileName()).KeysHash())
			maps.Copy(p, file.Section("profile "+profileName()).KeysHash())
		case path == configFile():
			invalid = fmt.Errorf("%s must be a UTF-8 file in the format of the AWS tools", path)
		default:
			invalid = invalidFile(path)
		}
	}
	return p, invalid
}

// explain returns why p has given no credentials, if it takes them from another source than its
// access keys. Otherwise it returns nil. err is the error of the S3 client, and can be nil.
func (p awsProfile) explain(err error) error {
	const export = "set the variables that 'aws configure export-credentials --format env' prints"
	usesSSO := cmp.Or(p["sso_session"], p["sso_start_url"], p["sso_role_name"], p["sso_account_id"], p["sso_region"]) != ""
	command := strings.Fields(p["credential_process"])
	switch {
	case p["role_arn"] != "":
		return errors.New("role_arn is not supported; " + export)
	case err == nil || p["aws_access_key_id"] != "" || p["aws_secret_access_key"] != "":
		return nil
	case usesSSO:
		return fmt.Errorf("the SSO login failed: %w", err)
	case len(command) == 1:
		return errors.New("a credential_process without arguments is not supported; add an argument, or " + export)
	case len(command) > 1:
		return fmt.Errorf("its credential_process failed: %w", err)
	}
	return nil
}
