//go:build unix && !linux

package childprocess

import "os"

func systemSignals() []os.Signal { return nil }
