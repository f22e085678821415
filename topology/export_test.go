package topology

// This file exports more of the package to the tests in package topology_test.
const (
	CRCSize       = crcSize
	DeltaMagic    = deltaMagic
	SnapshotMagic = snapshotMagic
	EncodeVersion = encodeVersion
)

var (
	AppendCRC     = appendCRC
	ColumnNames   = columnNames
	CompareTables = TableName.Compare
	HexHash       = hexHash
	InRanges      = inRanges
	JoinName      = joinName
	SplitName     = splitName
)
