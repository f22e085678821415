package admin

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// AddVersion adds the metric that tells the version of the proxy.
func AddVersion(r *prometheus.Registry, version string) {
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "shardproxy_build_info", Help: "1, with the version of the proxy.", ConstLabels: prometheus.Labels{"version": version},
	}, func() float64 { return 1 }))
}

// AddCatalog adds the metric that tells whether the catalog answers. trouble returns "" while it does.
func AddCatalog(r *prometheus.Registry, trouble func() string) {
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "shardproxy_catalog_up", Help: "1 while the catalog answers this proxy, else 0: /readyz says why.",
	}, func() float64 {
		if trouble() != "" {
			return 0
		}
		return 1
	}))
}

func healthMetrics() []metric {
	return []metric{
		gauge("limit_used", "Use of what a limit bounds; for a limit on each pool, user or key, that of the fullest.", []string{"limit"},
			func(p *picture, emit func(float64, ...string)) {
				for _, u := range p.usage {
					emit(float64(u.Used), u.Setting)
				}
			}),
		gauge("limit_max", "Value of a limit, unless it is off.", []string{"limit"},
			func(p *picture, emit func(float64, ...string)) {
				for _, u := range p.usage {
					if u.Most > 0 {
						emit(float64(u.Most), u.Setting)
					}
				}
			}),
		gauge("prepared_transactions", "Prepared transactions on the shards that this proxy works with, when recovery last looked.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.prepared.Count)) }),
		gauge("prepared_oldest_seconds", "Age of the oldest prepared transaction when recovery last looked: see SHOW TRANSACTIONS.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(p.prepared.Oldest.Seconds()) }),
		gauge("certificate_expiry_timestamp_seconds", "When a certificate in use expires, by the setting that names its file.", []string{"setting"},
			func(p *picture, emit func(float64, ...string)) {
				clients, nodes := p.live.Accept.TLS.Expiry(), p.live.ServerTLS.Expiry()
				for setting, end := range map[string]time.Time{
					"listen.tls_cert": clients.Own, "listen.tls_client_ca": clients.CA, "server_tls.cert": nodes.Own, "server_tls.root_cert": nodes.CA,
				} {
					if !end.IsZero() {
						emit(float64(end.Unix()), setting)
					}
				}
			}),
	}
}
