package daemon

import "reflect"

// CheckVariable returns an error if 'concord serve' rejects the environment variable.
func CheckVariable(name string) error {
	settings := map[string]bool{}
	defaults := DefaultSettings()
	eachSetting(&defaults, func(name, _ string, _ reflect.Value) { settings[name] = true })
	return checkEnv([]string{name + "=x"}, settings)
}
