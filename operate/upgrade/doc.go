// Package upgrade raises the feature level of a cluster to that of this program, with an [Upgrader].
//
//	older proxies? ──no, or forced──► checks ──► Needed raised ──leases end──► Builder.Build ──► Builder.Renew ──► fences ──► Installed raised
//	      └─yes─► *OlderProxiesError
//
// From topology.LowestServedLevel on, clients work meanwhile, and only an operator begins the upgrade.
// A cluster of a lower level gets its fences first. A starting proxy upgrades it by itself unless there is an [Upgrader.Obstacle].
// Each step may be repeated. The shards store the levels (package fence), and each proxy reads them with its leases (cluster.LevelGuard).
package upgrade
