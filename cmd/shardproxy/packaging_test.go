package main

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shardproxy/internal/config"
)

func TestUnitFitsItsConfiguration(t *testing.T) {
	c := checkedConfig(t, packaged(t, "shardproxy.toml"))
	if stop := secondsIn(t, packaged(t, "shardproxy.service"), `(?m)^TimeoutStopSec=(\d+)$`); stop <= c.Listen.DrainTimeout.Duration {
		t.Errorf("systemd kills the proxy after %v, want more than drain_timeout %v", stop, c.Listen.DrainTimeout)
	}
}

func TestManifestsFitTheirConfiguration(t *testing.T) {
	const key = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="
	c := checkedConfig(t, strings.ReplaceAll(packaged(t, "kubernetes/shardproxy.toml"), "CHANGE-ME", key))
	manifests := packaged(t, "kubernetes/proxies.yaml")

	seed, _, _ := strings.Cut(c.Gossip.Seeds[0], ":")
	wanted := []string{"serviceName: " + seed + "\n", "name: state, mountPath: " + filepath.Dir(c.Catalog.StateFile) + " "}
	for name, address := range map[string]string{
		"postgresql": c.Listen.Addresses[0], "http": c.Admin.HTTP, "gossip-tcp": c.Gossip.Listen, "gossip-udp": c.Gossip.Listen,
	} {
		host, port, err := net.SplitHostPort(address)
		if err != nil || host != "" && host != "0.0.0.0" {
			t.Errorf("%s listens at %q (%v), want every address of the pod", name, address, err)
		}
		wanted = append(wanted, "name: "+name+", containerPort: "+port)
	}
	for _, text := range wanted {
		if !strings.Contains(manifests, text) {
			t.Errorf("the manifests lack %q", text)
		}
	}

	needed := secondsIn(t, manifests, `\[sleep, "(\d+)"\]`) + c.Listen.DrainTimeout.Duration
	if grace := secondsIn(t, manifests, `terminationGracePeriodSeconds: (\d+)`); grace <= needed {
		t.Errorf("Kubernetes kills the proxy after %v, want more than %v", grace, needed)
	}
}

// packaged returns a file of the folder packaging.
func packaged(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../packaging", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// checkedConfig returns the configuration with this text, which must pass `shardproxy check`.
func checkedConfig(t *testing.T, text string) *config.Config {
	t.Helper()
	file := filepath.Join(t.TempDir(), "shardproxy.toml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := check(&out, file); err != nil {
		t.Fatalf("check: %v\n%s", err, &out)
	}
	c, err := config.Load(file)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// secondsIn returns the number of seconds that the group of pattern finds in text.
func secondsIn(t *testing.T, text, pattern string) time.Duration {
	t.Helper()
	found := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if found == nil {
		t.Fatalf("nothing matches %s", pattern)
	}
	d, err := time.ParseDuration(found[1] + "s")
	if err != nil {
		t.Fatal(err)
	}
	return d
}
