package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"shardproxy/admin/form"
	"shardproxy/internal/textfile"
)

func (o *options) gossipCommand() *cobra.Command {
	keys := group("keys", "The keys that encrypt gossip, and let proxies in",
		o.showCommand("list", "The keys of each proxy, by fingerprint", "SHOW GOSSIP KEYS"),
		o.addKeyCommand(),
		o.keyCommand("use", "Let all live proxies encrypt with a key that each of them has", func(key string) form.Command {
			return &form.UseKey{Fingerprint: key}
		}),
		o.keyCommand("remove", "Let all live proxies refuse a key that none of them uses", func(key string) form.Command {
			return &form.RemoveKey{Fingerprint: key}
		}),
	)
	keys.Long = `A rotation has three steps, each of which goes to all live proxies, and is refused where it would cut one off:

    openssl rand -base64 32 > key
    shardctl gossip keys add -f key
    shardctl gossip keys list            # says the fingerprints, and whether all have it
    shardctl gossip keys use FINGERPRINT
    shardctl gossip keys remove OLD-FINGERPRINT

Proxies keep nothing of it: change gossip.keys in their configurations as well, before "use", so that one that restarts is
let in.`
	return group("gossip", "The way between the proxies", keys)
}

func (o *options) addKeyCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use: "add -f FILE", Short: "Let all live proxies read what is encrypted with a key",
		Long: "Gives a key of 16, 24 or 32 bytes, in base64, to all live proxies. " +
			"It is read from a file, or with -f - from standard input, so\nthat no list of processes shows it.",
		Example: "  openssl rand -base64 32 > key\n  shardctl gossip keys add -f key",
		Args:    between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			key, err := readKey(cmd, file)
			if err != nil {
				return err
			}
			return o.changeKeys(cmd, &form.AddKey{Key: key})
		},
	}
	cmd.Flags().StringVarP(&file, "file", "f", "", "file with the key; - is standard input")
	return cmd
}

func readKey(cmd *cobra.Command, file string) (string, error) {
	var text []byte
	var err error
	switch file {
	case "":
		return "", usageError{cmd.CommandPath(), errors.New("-f is missing: the file with the key")}
	case "-":
		text, err = textfile.Read(cmd.InOrStdin())
	default:
		text, err = textfile.ReadFile(file)
	}
	if err != nil {
		return "", err
	}
	return strings.TrimSpace(string(text)), nil
}

func (o *options) keyCommand(name, short string, of func(fingerprint string) form.Command) *cobra.Command {
	return &cobra.Command{
		Use: name + " FINGERPRINT", Short: short, Args: between(1, 1), ValidArgsFunction: o.complete("SHOW GOSSIP KEYS", "fingerprint"),
		RunE: func(cmd *cobra.Command, args []string) error { return o.changeKeys(cmd, of(args[0])) },
	}
}

// changeKeys runs one step of a key rotation. It returns an error if a proxy has not done it.
func (o *options) changeKeys(cmd *cobra.Command, c form.Command) error {
	t, err := o.query(cmd, form.Text(c))
	if err != nil {
		return err
	}
	var failed []string
	for i := range t.rows {
		if why := t.value(i, "error"); why != "" {
			failed = append(failed, fmt.Sprintf("%s: %s", t.value(i, "peer"), why))
		}
	}
	if failed != nil {
		return fmt.Errorf("not done by all proxies, repeat it: %s", strings.Join(failed, "; "))
	}
	return o.print(cmd, t)
}
