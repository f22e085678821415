// Package proxy is the server for clients: it accepts and authenticates them, and gives each connection to the package that serves it.
//
//	Server ─┬─► package session    SQL; its DDL runs by package define
//	        ├─► package changes    the replication protocol
//	        └─► Console            database shardproxy
//
// Its tests run the packages below it together, against real servers.
package proxy
