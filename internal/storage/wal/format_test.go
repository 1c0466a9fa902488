package wal

import (
	"testing"
)

func TestInvalidHeaderIsDamage(t *testing.T) {
	for name, edit := range map[string]func(sector []byte){
		"flipped bit":       func(sector []byte) { sector[100] ^= 1 },
		"flipped version":   func(sector []byte) { sector[12] ^= 2 },
		"other magic bytes": func(sector []byte) { copy(sector, endMagic); sealSector(sector, sectorPlace{}, sectorHeader) },
		"other sector type": func(sector []byte) { sealSector(sector, sectorPlace{}, sectorOnly) },
	} {
		t.Run(name, func(t *testing.T) {
			fs, file := stoppedLog(t, smallSegments, true, 3, 100)
			editFile(t, fs, file, func(b []byte) []byte {
				edit(b[:sectorSize])
				return b
			})
			wantDamage(t, fs, file)
		})
	}
}
