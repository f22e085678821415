// Package place changes the placement of a table while clients read and write it. It is a client of a proxy, and needs nothing but SQL.
//
//	prepare   new tables at the new place, in topology.PlaceSchema; a trigger on each old table logs the keys of rows that change
//	copy      all rows
//	catch up  rows whose keys are in a log are deleted from the new tables, and read again
//	exchange  one transaction: hold the tables, catch up a last time, drop the old tables, give their names to the new ones
//
// Until the last step commits, the old tables are the only ones that count, and Abort removes all the rest.
//
// Change is one such change. Apply makes a list of steps in an order that works, and changes small tables by ALTER TABLE instead.
package place
