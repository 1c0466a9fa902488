package backup

import (
	"fmt"
	"io"
	"strings"

	"github.com/concord-kv/concord/internal/backup/migrate"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// importSummary is the printed result of an import from etcd.
type importSummary struct {
	migrate.Summary
	Result       migrate.Result
	Revision     kv.Revision   // of the first copy
	Only         onlyInConcord // at the first copy
	Auth         migrate.AuthSummary
	WithoutUsers bool // the source has authentication, but its users were not copied
	Seconds      float64
	// CertificatesUnknown is true for a file without authentication.
	CertificatesUnknown bool
	// AccessDifferences is the result of the last comparison of users and roles.
	AccessDifferences []string
}

func (d *importSummary) print(printer *cmdutil.Printer) error {
	s := &d.Summary
	warnOfRestarts(printer.Err, d.Result.Obstacle)
	warnOfAccessDifferences(printer.Err, d.AccessDifferences)
	if d.Result.Latest > s.Revision {
		fmt.Fprintf(printer.Err, "warning: the source is still changing; its revisions %d to %d are not copied\n", s.Revision+1, d.Result.Latest)
	}
	if printer.Format == "json" {
		return output.PrintJSON(printer.Out, map[string]any{
			"read_revision": int64(d.Revision), "revision": int64(s.Revision), "seconds": d.Seconds,
			"keys": s.Keys, "written": s.Written, "unchanged": s.Unchanged, "deleted": s.Deleted, "extra": s.Extra,
			"deleted_keys": append([]string{}, d.Only.deleted...), "extra_keys": append([]string{}, d.Result.Extra...),
			"equal": s.Extra == 0 && len(d.AccessDifferences) == 0, "restart_clients": d.Result.Obstacle != "",
			"without_lease": s.Orphans, "leases": s.Leases, "leases_granted": s.Granted, "changes_followed": s.Changes,
			"roles": d.Auth.Roles, "users": d.Auth.Users, "new_users": append([]string{}, d.Auth.NewUsers...),
			"access_differences": append([]string{}, d.AccessDifferences...), "restart_lock_clients": s.Leases > 0,
			"disabled_passwords": append([]string{}, d.Auth.Disabled...),
		})
	}
	var b strings.Builder
	fmt.Fprintf(&b, "source     revision %d\n", s.Revision)
	fmt.Fprintf(&b, "keys       %d: %d written, %d unchanged; %d other keys deleted\n", s.Keys, s.Written, s.Unchanged, s.Deleted)
	fmt.Fprintf(&b, "leases     %d: %d granted, with their full TTL\n", s.Leases, s.Granted)
	if s.Changes > 0 {
		fmt.Fprintf(&b, "changes    %d copied after the keys\n", s.Changes)
	}
	if s.Orphans > 0 {
		fmt.Fprintf(&b, "warning    %d keys were copied without their leases, because the file does not contain these leases\n", s.Orphans)
	}
	listKeys(&b, "deleted    these keys, which are not in the source", d.Only.deleted)
	listExtra(&b, d.Result.Extra)
	if a := &d.Auth; a.Roles+a.Users > 0 {
		fmt.Fprintf(&b, "auth       %d roles, %d permissions added, %d users\n", a.Roles, a.Permissions, a.Users)
	}
	listPasswords(&b, d.Auth)
	b.WriteString("not copied revisions and versions of keys, old values\n")
	if d.WithoutUsers {
		b.WriteString("not copied users and roles; --auth copies and compares them\n")
	}
	if d.CertificatesUnknown {
		b.WriteString("unknown    whether the source required client certificates or access tokens; if so, protect the target too\n")
	}
	if s.Leases > 0 { // clients identify the key of a lock by its create revision, which a copy changes
		b.WriteString("locks      restart each program with locks or elections that was not stopped for the move\n")
	}
	printEqual(&b, s.Extra, d.AccessDifferences)
	if d.Result.Obstacle == "" {
		b.WriteString("revisions  continue above those of the source\n")
	}
	_, err := io.WriteString(printer.Out, b.String())
	return err
}

// printEqual prints the result of a successful comparison.
func printEqual(w io.Writer, extraKeys int64, accessDifferences []string) {
	var except string
	switch {
	case extraKeys > 0 && len(accessDifferences) > 0:
		except = ", except for the extra keys and the listed access"
	case extraKeys > 0:
		except = ", except for the extra keys"
	case len(accessDifferences) > 0:
		except = ", except for the listed access"
	}
	fmt.Fprintf(w, "compared   source and copy are equal%s\n", except)
}

func listPasswords(w io.Writer, auth migrate.AuthSummary) {
	if len(auth.Disabled) > 0 {
		fmt.Fprintf(w, "passwords  of these users are disabled until you set them with 'concord user passwd': %s\n",
			quote.OneLine(strings.Join(auth.Disabled, ", ")))
	}
	if auth.Users > int64(len(auth.NewUsers)) {
		fmt.Fprintln(w, "passwords  of existing users are kept, even if they have changed in the source")
	}
}

func warnOfAccessDifferences(w io.Writer, differences []string) {
	if len(differences) == 0 {
		return
	}
	listKeys(w, "warning: the target gives other access than the source", differences)
	fmt.Fprintln(w, "  Roles and users with equal names are merged: their tokens in the target gain the permissions of the source.")
	fmt.Fprintln(w, "  Unless you need these differences, correct them with 'concord user' and 'concord role'.")
}

func listExtra(w io.Writer, keys []string) {
	listKeys(w, fmt.Sprintf("extra      %d keys are not in the source; --delete deletes them", len(keys)), keys)
}

// listKeys prints a heading and the first keys, or nothing if there are no keys.
func listKeys(w io.Writer, heading string, keys []string) {
	const most = 20
	if len(keys) > 0 {
		fmt.Fprintln(w, heading)
	}
	for _, key := range keys[:min(len(keys), most)] {
		fmt.Fprintf(w, "           %s\n", quote.OneLine(key))
	}
	if len(keys) > most {
		fmt.Fprintf(w, "           and %d more; -o json lists all\n", len(keys)-most)
	}
}

func warnOfRestarts(w io.Writer, obstacle migrate.Obstacle) {
	if obstacle == "" {
		return
	}
	fmt.Fprintf(w, "warning: revisions can go back, because %s\n"+
		"  At the switch, restart every program that watches keys or uses locks, even if it only reads,\n"+
		"  and the clients of a kube-apiserver. 'concord manual reference/migration' shows how to avoid this.\n", obstacle)
}
