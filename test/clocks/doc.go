// Package clocks tests real processes whose wall clocks are wrong: make campaign SUITE=clocks.
package clocks
