// Command shardproxy is the proxy. It can also run a cluster of real PostgreSQL servers to try the proxy with.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"shardproxy/internal/version"

	"github.com/spf13/cobra"
)

func main() {
	if err := newRootCommand().ExecuteContext(untilSignal()); err != nil {
		fmt.Fprintln(os.Stderr, "shardproxy:", err)
		os.Exit(1)
	}
}

// untilSignal returns a context that the first signal ends, so that the process can end in good order. A second
// signal ends the process at once. The handler is removed before the context ends, so that this also holds for a
// second signal that comes immediately.
func untilSignal() context.Context {
	ctx, end := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		<-signals
		signal.Stop(signals)
		end()
	}()
	return ctx
}

func newRootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:           "shardproxy",
		Short:         "A PostgreSQL proxy that hides shards",
		Version:       version.Text(),
		SilenceErrors: true, // main prints them
	}
	root.AddCommand(newServeCommand(), newCheckCommand(), newDevCommand(serveDev))
	return root
}
