// Package advice says where the tables of a plain PostgreSQL database would be on several shards, and how its statements would run there. It only reads.
//
//	Read ──► Database ──Plan(Choice)──► Plan ──Judge(statements)──► Outcome
//	                                      └──Write──► the advice, with alternatives
//
// A Plan has the schema that the proxies would see in the end, and the proxy's own router judges the statements by it.
package advice
