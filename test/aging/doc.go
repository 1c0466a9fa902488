// Package aging runs three whole members for hours or days of virtual time, with the settings of
// production. It checks that periodic tasks have their effect, and that nothing grows without an
// end. See docs/contributing/aging.md.
package aging
