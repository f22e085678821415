package admin

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"shardproxy/wire"
)

// autoPlaceVerb returns the verb that shows the journal of package autoplace.
func autoPlaceVerb() verb {
	return verb{
		name: "SHOW AUTO PLACEMENT", help: "the last decision under placement.auto, and each step that a coordinator has taken, with its way back",
		role: RoleStats, fields: fields("at proxy outcome step detail way_back"),
		read: func(a *arguments) (reply, *wire.Error) { return showAutoPlacement, a.done() },
	}
}

func showAutoPlacement(ctx context.Context, s *session) (rows [][]any, _ *wire.Error) {
	read := s.console.cfg.AutoPlacements
	if read == nil {
		return nil, nil
	}
	journal, err := read(ctx)
	if err != nil {
		return nil, wire.Errorf(wire.CodeCannotConnectNow, "%v", err)
	}
	for _, e := range journal {
		rows = append(rows, []any{timeText(e.At), e.Proxy, string(e.Outcome), orNull(e.Step), e.Detail, orNull(e.WayBack)})
	}
	return rows, nil
}

// AddAutoPlacement adds the metrics of the placements that this proxy has changed by itself.
func AddAutoPlacement(r *prometheus.Registry, counts func() (applied, errors int64)) {
	r.MustRegister(
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "shardproxy_auto_placement_steps_total", Help: "Steps of the advice that this proxy has applied by itself.",
		},
			func() float64 {
				applied, _ := counts()
				return float64(applied)
			}),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "shardproxy_auto_placement_errors_total", Help: "How often this proxy has failed to get or to apply the advice.",
		},
			func() float64 {
				_, errors := counts()
				return float64(errors)
			}),
	)
}
