package nodecmd

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"

	"dht/client/cli/doctor"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/proc"
	"dht/configs"
	"dht/configs/setup"
	"dht/events/util/shellword"
	"dht/nodes/invite"
)

// A user's first cluster becomes the default. After that only the user can decide, because an abandoned cluster looks
// like one that is merely off. So dht init and dht join ask a person. In a script they keep the default, and print the
// command that changes it.

// askDefault asks whether a new cluster is to replace the default. It returns false if there is none, or nobody to ask.
func askDefault(ctx context.Context, a *app.App) (bool, error) {
	old := configs.Find(configs.UserFile())
	if old == "" || !a.CanPrompt() || !proc.WasTyped() {
		return false, nil
	}
	a.Notef("Without -c, your commands and cron jobs use %s. Nothing is deleted, whatever you answer.", old)
	return a.Confirm(ctx, "make the new cluster your default instead? [y/N] ")
}

// switchDefault makes file, an absolute path, the default in place of another. It returns a note with the result.
func switchDefault(file string) string {
	earlier := "The earlier default was gone."
	if old := configs.Find(configs.UserFile()); old != "" {
		earlier = "For the earlier one, pass -c " + shellword.Path(old) + ". No node or service was stopped."
	}

	undo, err := configs.SetDefault(file)
	if err != nil {
		return defaultFailed(file, err)
	}
	return fmt.Sprintf("%s is now your default cluster file. %s\nTo undo that: %s", file, earlier, undo)
}

// keptDefault returns the note that file, an absolute path, has not become the default.
func keptDefault(file string) string {
	return fmt.Sprintf("Without -c, your commands still use %s.\nFor this cluster, pass -c %s, or run: %s",
		cmp.Or(configs.Find(configs.UserFile()), configs.UserFile()), shellword.Path(file), configs.DefaultCommand(file))
}

func defaultFailed(file string, err error) string {
	return fmt.Sprintf("Could not make %s your default cluster file: %s. Set DHT_CONFIG=%s instead.",
		file, app.UserMessage(err), shellword.Path(file))
}

// settleInit applies the rule above to a file of dht init, and returns a note with the result. wanted is the answer to
// [askDefault].
func settleInit(file string, wanted bool) string {
	abs, err := filepath.Abs(file)
	if err == nil {
		abs, err = filepath.EvalSymlinks(abs)
	}
	if err != nil {
		return defaultFailed(file, err)
	}
	if wanted {
		return switchDefault(abs)
	}

	switch found, err := configs.MakeFound(abs); {
	case err != nil:
		return defaultFailed(abs, err)
	case found == abs:
		return fmt.Sprintf("%s is now your default cluster file, linked from %s.", file, configs.UserFile())
	}
	return keptDefault(abs)
}

// askJoinDefault is [askDefault] for dht join. It asks before the token is used, so that an interrupt changes nothing.
// It does not ask a node that returns to the default cluster, or a repeated join, which only starts the node.
func askJoinDefault(ctx context.Context, a *app.App, token invite.Token) (bool, error) {
	e := &enrollment{token: token}
	e.chooseDir()
	ca, _, _ := setup.Identity(defaultDir())
	isReturning := token.FindCA(ca) != nil && configs.Find(filepath.Join(defaultDir(), "tls", token.Name+".key")) != ""
	hasJoined := isEnrolled(token) && configs.Find(setup.File(e.dir)) != ""
	if e.dir == defaultDir() || isReturning || hasJoined {
		return false, nil
	}
	return askDefault(ctx, a)
}

// joinDefault applies the rule above to dht join. The default changes only once the cluster file exists, so that a
// failed join leaves it as it was.
type joinDefault struct {
	file   string // "" if it is the default anyway
	wanted bool
	note   string // the result of settle, until it is printed
}

// planDefault decides whether the cluster of e becomes the default. wanted is the answer to [askJoinDefault].
func planDefault(e *enrollment, wanted bool) *joinDefault {
	if e.dir == defaultDir() {
		return new(joinDefault)
	}

	file := setup.File(e.dir)
	replacesGone := configs.Find(configs.UserFile()) == "" && configs.Find(file) == ""
	return &joinDefault{file: file, wanted: wanted || replacesGone}
}

// isKept reports whether commands will need -c for the joined cluster.
func (d *joinDefault) isKept() bool { return d.file != "" && !d.wanted }

// command adds -c to a dht command for the joined cluster, if it needs that.
func (d *joinDefault) command(line string) string {
	if !d.isKept() {
		return line
	}
	return "dht -c " + shellword.Path(d.file) + strings.TrimPrefix(line, "dht")
}

// settle changes the default, if that is wanted.
func (d *joinDefault) settle() {
	switch {
	case d.wanted:
		d.note = switchDefault(d.file)
	case d.isKept():
		d.note = keptDefault(d.file)
	}
}

// report prints the result of settle, once.
func (d *joinDefault) report(a *app.App) {
	if d.note != "" {
		a.Notef("%s", d.note)
		d.note = ""
	}
}

// restoreDefault makes c the user's default cluster if its directory has the CA key, and there is no default. dht init
// has made that link, but a backup of the directory lacks it.
//
// Nobody may be watching a node start, so it replaces nothing: a dangling link may lead to a disk that is not mounted
// yet, and other files may be those of an interrupted join.
func restoreDefault(c *configs.Config, log *slog.Logger) {
	if !doctor.HasKey(c, "ca") || configs.Find(configs.UserFile(), configs.MachineFile()) != "" {
		return
	}

	const noDefault = "this user has no default cluster: pass the cluster file to commands with -c"
	dir := filepath.Dir(configs.UserFile())
	if _, _, used := setup.Identity(dir); used {
		log.Info(noDefault, "file", c.File, "because", dir+" has files of another cluster")
		return
	}

	file, err := configs.MakeFound(configs.Find(c.File))
	if err != nil {
		log.Info(noDefault, "file", c.File, "because", err)
		return
	}
	log.Info(c.Name+" is now this user's default cluster", "file", file, "link", configs.UserFile())
}
