package config

import (
	"bytes"
	"fmt"

	"github.com/pelletier/go-toml/v2"

	"shardproxy/topology"
)

// placementFile is the file of `shardctl table apply`.
type placementFile struct {
	Tables topology.FilePlacements `toml:"tables"`
}

// ParsePlacements parses the text of a placement file. path appears in errors, which are like those of Load.
func ParsePlacements(path string, text []byte) ([]topology.PlacementStep, error) {
	var f placementFile
	if err := toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(&f); err != nil {
		return nil, fileErrors(path, text, err)
	}
	steps, err := f.Tables.Steps()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return steps, nil
}

// FormatPlacements writes a placement file in which ParsePlacements finds the same steps. The file does not keep their order.
func FormatPlacements(steps []topology.PlacementStep) ([]byte, error) {
	text, err := toml.Marshal(placementFile{topology.FilePlacementsOf(steps)})
	if err != nil {
		return nil, fmt.Errorf("writing the placements as TOML: %w", err)
	}
	return text, nil
}
