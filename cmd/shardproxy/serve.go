package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"shardproxy/admin"
	"shardproxy/admin/page"
	"shardproxy/changes/consumers"
	"shardproxy/cmd/shardproxy/giveback"
	"shardproxy/internal/config"
	"shardproxy/internal/version"
	"shardproxy/operate/autoplace"
	"shardproxy/operate/gain"
	"shardproxy/operate/join"
	"shardproxy/proxy"
	"shardproxy/proxy/cluster"
	"shardproxy/rebalance/coordinator"
	"shardproxy/topology"
	"shardproxy/topology/gossip"
	"shardproxy/topology/keeper"
)

// certificatesEvery is how often the certificate files are checked. A renewal is not urgent.
const certificatesEvery = 5 * time.Second

// newServeCommand returns `shardproxy serve`.
func newServeCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "serve --config FILE",
		Short: "Run the proxy",
		Long: "Runs the proxy of a configuration file until SIGTERM or Ctrl-C, which let transactions end first. " +
			"At SIGUSR2 it is started anew and takes over from itself.",
		Args:         cobra.NoArgs,
		SilenceUsage: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			replace := make(chan os.Signal, 1)
			signal.Notify(replace, syscall.SIGUSR2)
			return serve(cmd.Context(), file, replace, (*service).prepare, func() {})
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "configuration file (TOML)")
	if err := cmd.MarkFlagRequired("config"); err != nil {
		panic(err) // the flag is declared one line above
	}
	return cmd
}

// prepareFunc prepares the shards: see cluster.Fixed.Prepare.
type prepareFunc func(*service, context.Context) error

// serve runs the proxy of a configuration file until ctx ends, or until another process takes over after a signal
// from replace. It calls ready when clients can be served.
func serve(ctx context.Context, file string, replace <-chan os.Signal, prepare prepareFunc, ready func()) error {
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP) // as early as possible, because without a handler SIGHUP ends the process
	defer signal.Stop(hangup)

	s, err := newService(ctx, file, prepare)
	if err != nil {
		return err
	}
	if err := s.listen(ctx); err != nil {
		return err
	}
	defer s.closeListeners()
	// The parts that serve clients run on after ctx has ended, until the clients are drained.
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	g, running := errgroup.WithContext(running)
	s.runBeside(running, g, hangup)
	if s.elder == nil {
		s.serveClients(running, g)
	}
	err = s.start(ctx, running)
	if err == nil && s.elder != nil && ctx.Err() == nil {
		if err := s.elder.takeOver(); err != nil {
			s.log.Warn("the process to take over from has gone", "error", err)
		}
		s.serveClients(running, g)
	}
	if err != nil {
		stop()
		s.closeListeners()
		return errors.Join(err, g.Wait())
	}
	g.Go(func() error {
		serving, cancel := context.WithCancel(running)
		defer context.AfterFunc(ctx, cancel)()
		s.replaceOnSignal(serving, replace)
		return nil
	})
	if s.server.Defaults.Load() != nil { // else a signal has ended the start
		ready()
	}
	tellSystemd("READY=1")
	s.end(ctx, s.awaitEnd(ctx, running), stop)
	stop()
	return g.Wait()
}

// service has the parts of a running proxy.
type service struct {
	config    *config.Config // the configuration at the start; process has the one in use
	log       *slog.Logger
	process   *process
	server    *proxy.Server
	console   *admin.Console
	streams   *consumers.Watcher
	gain      *gain.Monitor
	listeners []net.Listener // for clients
	web       net.Listener   // for metrics and health; may be nil

	keeper      *keeper.Keeper           // nil: the map is in the configuration file
	coordinator *coordinator.Coordinator // of moves; nil if keeper is nil
	placer      *autoplace.Placer        // nil if keeper is nil
	joiner      *join.Joiner             // of shards; nil if keeper is nil
	gossip      *gossip.Group            // nil: there is no gossip

	failedOver chan struct{} // has an element after a failover: see mendAfterFailovers

	elder     *elder         // nil: this process does not take over from another one
	replaced  chan struct{}  // closed when another process has taken over from this one
	alone     sync.WaitGroup // the parts of which only one process may run
	stopAlone func()
}

// newService creates the parts that a configuration file needs. They do not run or listen yet.
func newService(ctx context.Context, file string, prepare prepareFunc) (*service, error) {
	c, err := config.Load(file)
	if err != nil {
		return nil, err
	}
	if err := c.Validate(); err != nil {
		return nil, err
	}
	p, err := newProcess(file, c)
	if err != nil {
		return nil, err
	}
	s := &service{config: c, log: p.log, process: p, replaced: make(chan struct{}), failedOver: make(chan struct{}, 1)}
	if s.elder, err = findElder(); err != nil {
		return nil, err
	}
	first, err := s.firstMap(ctx)
	if err != nil {
		return nil, err
	}
	live, err := liveConfig(c, p.tls.Load())
	if err != nil {
		return nil, err
	}
	cfg := cluster.Config{Fixed: fixedConfig(c, first, s.log), Live: *live}
	cfg.Prepare = func(ctx context.Context) error { return prepare(s, ctx) }
	cfg.Tracer = newTracer(&c.Traces, s.log)
	if file := c.Catalog.StateFile; file != "" {
		cfg.Seen = file + ".seen"
	}
	if s.keeper != nil {
		cfg.SetRule, cfg.Moves = s.setRule, s.moves
		cfg.SchemaChanged, cfg.Behind, cfg.Promoted = s.keeper.SchemaChanged, s.keeper.Behind, s.promoted
	}
	if s.gossip != nil {
		cfg.Peers, cfg.Checks = peersOf(s.gossip), s.gossip.Mine
		cfg.Watchers = struct {
			*gossip.Group
			*gossip.HealthMap
		}{s.gossip, s.gossip.Health()}
	}
	if s.elder != nil {
		cfg.Elder = s.elder.cancel
	}
	if s.server, err = proxy.NewServer(cfg); err != nil {
		return nil, err
	}
	console := admin.Config{
		Version: version.Text(), AdminUsers: c.Admin.Users, StatsUsers: c.Admin.StatsUsers, Control: s.server, Process: p, Log: s.log,
	}
	s.gain = s.newGainMonitor()
	console.Gain = s.gain
	console.RestorePoints.Make, console.Journal = s.server.RestorePoint, s.server.Journal
	if s.keeper != nil {
		console.Operator, console.RestorePoints.Catalog = s.keeper, s.keeper.Catalog().Ask
		s.placer = s.newPlacer()
		console.AutoPlacements = s.keeper.Catalog().AutoPlacements
		if s.coordinator, err = s.newCoordinator(); err != nil {
			return nil, err
		}
		s.joiner = s.newJoiner()
		console.Joiner = s.joiner
		console.Restorer = restorer{s.joiner}
		console.Mover = mover{s.keeper.Catalog(), s.coordinator, s.server}
	}
	if s.gossip != nil {
		console.Peers, console.Gossip, console.Gather = s.gossip.Peers, s.gossip, s.gossip.Gather
	}
	d, err := s.newDoctor()
	if err != nil {
		return nil, err
	}
	console.Doctor, console.Schemas = d.Examine, d.CompareSchemas
	console.Fences, console.Uniques = fences{s}, s.upgrader()
	console.HasRows, console.Heat = s.server.HasRows, &s.server.Heat
	s.streams = s.newStreamWatcher()
	console.Consumers = s.streams.Cluster
	s.console = admin.NewConsole(console, s.server)
	s.server.Console = s.console
	p.server, p.console = s.server, s.console
	return s, nil
}

// firstMap returns the map that the proxy starts with.
func (s *service) firstMap(ctx context.Context) (*topology.Snapshot, error) {
	if s.config.Catalog.DSN == "" {
		return fileMap(s.config)
	}
	onSchema := func() { s.server.SchemaChanged() } // gossip only runs when there is a server
	keeper, err := startKeeper(ctx, s.config, s.log, onSchema, func(next *topology.Snapshot) {
		if s.server != nil { // the first map is passed to the server when it is created
			s.server.Publish(next)
		}
	})
	if err != nil {
		return nil, err
	}
	s.keeper = keeper
	s.gossip, err = s.newGossip(keeper)
	return keeper.Snapshot(), err
}

// listen opens all addresses. After an error, none is open.
func (s *service) listen(ctx context.Context) error {
	from, err := inherit()
	if err != nil {
		return err
	}
	defer from.close()
	if s.listeners, err = listenClients(ctx, &s.config.Listen, &from); err != nil {
		return err
	}
	if address := s.config.Admin.HTTP; address != "" {
		if s.web, err = listenTCP(ctx, address, &from); err != nil {
			s.closeListeners()
			return err
		}
	}
	return nil
}

// listening returns all listeners: those for clients, and that for metrics and health.
func (s *service) listening() []net.Listener {
	if s.web == nil {
		return s.listeners
	}
	return append(slices.Clone(s.listeners), s.web)
}

func (s *service) closeListeners() {
	for _, l := range s.listening() {
		_ = l.Close()
	}
}

// until runs f in g until ctx ends, which does not count as an error.
func until(ctx context.Context, g *errgroup.Group, f func(context.Context) error) {
	g.Go(func() error {
		if err := f(ctx); !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	})
}

// runBeside runs the parts that serve no client. They may run in two processes while one takes over from the other.
func (s *service) runBeside(ctx context.Context, g *errgroup.Group, hangup <-chan os.Signal) {
	until(ctx, g, s.process.watchCertificates)
	until(ctx, g, func(ctx context.Context) error {
		s.reloadOnHangup(ctx, hangup)
		return nil
	})
	until(ctx, g, giveback.Run)
	until(ctx, g, s.server.Sweep)
	until(ctx, g, s.server.Run)
	until(ctx, g, s.console.Run)
	until(ctx, g, s.gain.Run)
	if t := s.server.Config.Tracer; t != nil {
		until(ctx, g, t.Run)
	}
	if s.keeper != nil {
		until(ctx, g, s.keeper.Run)
	}
}

// serveClients accepts clients. Until ctx ends or another process takes over, it also runs the parts of which only
// one process may run.
func (s *service) serveClients(ctx context.Context, g *errgroup.Group) {
	for _, l := range s.listeners {
		g.Go(func() error { return s.server.Serve(ctx, l) })
		s.log.Info("listening", "address", l.Addr().String())
	}
	alone, stop := context.WithCancel(ctx)
	s.stopAlone = stop
	run := func(f func(context.Context) error) {
		s.alone.Add(1)
		until(alone, g, func(ctx context.Context) error {
			defer s.alone.Done()
			return f(ctx)
		})
	}
	if s.web != nil {
		metrics := admin.NewRegistry(s.server)
		admin.AddVersion(metrics, version.Text())
		admin.AddGain(metrics, s.gain)
		admin.AddJournal(metrics, s.server.Journal.State)
		admin.AddStreams(metrics, s.streams.Summaries)
		if t := s.server.Config.Tracer; t != nil {
			admin.AddTraces(metrics, t.Counts)
		}
		if s.keeper != nil {
			admin.AddCatalog(metrics, s.keeper.Trouble)
		}
		if s.gossip != nil {
			admin.AddGossip(metrics, s.gossip, s.server)
		}
		if s.coordinator != nil {
			admin.AddMoves(metrics, s.coordinator.Own, s.coordinator.Stalled)
			admin.AddAutoPlacement(metrics, s.placer.Counts)
		}
		h := admin.NewHTTP(admin.HTTPConfig{
			Pprof: s.config.Admin.Pprof, Metrics: metrics, Details: admin.NewDetails(s.server), NotReady: s.server.Ready, Notes: s.notes, Log: s.log,
			Page: s.console.Page(page.Reach(s.config.Admin.Page), func(ctx context.Context, l page.Login) error {
				return s.server.CheckPassword(ctx, l.User, l.Password, net.TCPAddrFromAddrPort(l.From), l.TLS)
			}),
			TLS: func() *tls.Config { return s.process.tls.Load().ForHTTP() },
		})
		s.log.Info("metrics and health", "address", s.web.Addr().String())
		run(func(ctx context.Context) error { return h.Serve(ctx, s.web) })
	}
	run(s.whileCurrent(s.streams.Run))
	if s.keeper != nil {
		run(s.whileCurrent(s.coordinator.Run))
		run(s.whileCurrent(s.joiner.Watch))
		run(s.whileCurrent(s.mendAfterFailovers))
	}
	if s.gossip != nil {
		run(s.gossip.Run)
	}
}

// notes returns what an operator should know although the proxy is ready.
func (s *service) notes() []string {
	var notes []string
	if s.keeper != nil && s.keeper.Trouble() != "" {
		notes = append(notes, s.keeper.Trouble())
	}
	for _, n := range s.server.Nodes() {
		if n.Refuses != "" {
			notes = append(notes, fmt.Sprintf("node %v of shard %s %s", n.Node, n.Shard, n.Refuses))
		}
		if n.Trouble.Alarm() {
			note := fmt.Sprintf("node %v of shard %s is not used: it %v", n.Node, n.Shard, n.Trouble)
			if age := time.Since(n.Asked); !n.Asked.IsZero() && age >= time.Minute { // the node has not been asked since, because no client uses the shard
				note += fmt.Sprintf(" (asked %d min ago)", int(age.Minutes()))
			}
			notes = append(notes, note)
		}
	}
	if s.server.Paused("") {
		notes = append(notes, "paused: work waits for RESUME")
	}
	return notes
}

// start waits for a shard until ctx or running ends. It returns no error if ctx has ended the wait, because that
// means a signal.
func (s *service) start(ctx, running context.Context) error {
	starting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(running, cancel)()
	defer context.AfterFunc(s.process.shutdownAsked, cancel)()
	err := s.server.Start(starting)
	if err != nil && starting.Err() != nil {
		return nil // the caller checks whether ctx or running has ended
	}
	return err
}

func (s *service) reloadOnHangup(ctx context.Context, hangup <-chan os.Signal) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-hangup:
			_, _, _, _ = s.process.Reload() // Reload logs the result
		}
	}
}

func newLogger(c config.Log, level slog.Leveler) *slog.Logger {
	options := &slog.HandlerOptions{Level: level}
	if c.Format == "json" {
		return slog.New(slog.NewJSONHandler(os.Stderr, options))
	}
	return slog.New(slog.NewTextHandler(os.Stderr, options))
}
