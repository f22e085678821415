// Package upgrade raises the feature level of a cluster to that of this program, with an [Upgrader].
//
//	older proxies? ──no, or forced──► checks ──► fences ──► Needed raised ──leases end──► globalindex.Builder.Build ──► Installed raised
//	      └─yes─► *OlderProxiesError
//
// A starting proxy upgrades the cluster by itself unless there is an [Upgrader.Obstacle].
// Each step may be repeated. The shards store the levels (package fence), and each proxy reads them with its leases (cluster.LevelGuard).
package upgrade
