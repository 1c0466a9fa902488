package render

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"text/template"
)

// numberFunctions returns the arithmetic functions for templates. They take their operands in
// reverse order, so that the pipeline "5 | subtract 2" gives 3.
func numberFunctions() template.FuncMap {
	return template.FuncMap{
		"add":      operator{integers: (*big.Int).Add, floats: func(a, b float64) float64 { return a + b }}.apply,
		"subtract": operator{integers: (*big.Int).Sub, floats: func(a, b float64) float64 { return a - b }}.apply,
		"multiply": operator{integers: (*big.Int).Mul, floats: func(a, b float64) float64 { return a * b }}.apply,
		"divide":   operator{integers: (*big.Int).Quo, floats: func(a, b float64) float64 { return a / b }, divides: true}.apply,
		"modulo":   operator{integers: (*big.Int).Rem, floats: math.Mod, divides: true}.apply,
		"minimum":  pick(-1),
		"maximum":  pick(+1),
		"loop":     loop,
	}
}

type operator struct {
	integers func(result, a, b *big.Int) *big.Int
	floats   func(a, b float64) float64
	divides  bool
}

// apply computes the arithmetic operation o. The result is an integer if both operands are
// integers, and otherwise a float64.
func (o operator) apply(second, first any) (any, error) {
	a, floatA, errA := operand(first)
	b, floatB, errB := operand(second)
	switch err := errors.Join(errA, errB); {
	case err != nil:
		return nil, err
	case o.divides && floatB == 0:
		return nil, errors.New("division by zero")
	case a == nil || b == nil:
		return o.floats(floatA, floatB), nil
	}
	return integer(o.integers(new(big.Int), a, b))
}

func integer(result *big.Int) (any, error) {
	switch {
	case result.IsInt64():
		return result.Int64(), nil
	case result.IsUint64():
		return result.Uint64(), nil
	}
	return nil, errors.New("the result has more than 64 bits")
}

// pick returns a template function that selects one of two numbers: the minimum if the parameter
// sign is -1, and the maximum if it is +1. An integer is not converted to a float.
func pick(sign int) func(second, first any) (any, error) {
	return func(second, first any) (any, error) {
		a, floatA, errA := operand(first)
		b, floatB, errB := operand(second)
		if err := errors.Join(errA, errB); err != nil {
			return nil, err
		}
		order := cmp.Compare(floatA, floatB)
		if a != nil && b != nil {
			order = a.Cmp(b)
		}
		if order != sign {
			a, floatA = b, floatB
		}
		if a == nil {
			return floatA, nil
		}
		return integer(a)
	}
}

// operand converts a number of any Go type to a big integer and to a float64. The integer is nil
// for a floating-point number.
func operand(value any) (*big.Int, float64, error) {
	switch v := reflect.ValueOf(value); {
	case v.CanInt():
		return big.NewInt(v.Int()), float64(v.Int()), nil
	case v.CanUint():
		return new(big.Int).SetUint64(v.Uint()), float64(v.Uint()), nil
	case v.CanFloat():
		return nil, v.Float(), nil
	}
	return nil, 0, fmt.Errorf("an argument of the type %T is not a number; convert a text with parseInt or parseFloat", value)
}

// loop returns a range of integers without its upper bound. For example, loop(3) returns 0, 1, 2,
// and loop(2, 5) returns 2, 3, 4.
func loop(bounds ...any) ([]int64, error) {
	if len(bounds) == 1 {
		bounds = []any{0, bounds[0]}
	}
	if len(bounds) != 2 {
		return nil, errors.New("the arguments are an optional start and an end")
	}
	var limits [2]int64
	for i, bound := range bounds {
		n, err := parser(parseInt)(fmt.Sprint(bound))
		if err != nil {
			return nil, errors.New("the arguments must be whole numbers")
		}
		limits[i] = n
	}
	var all []int64
	for n := limits[0]; n < limits[1]; n++ {
		if len(all) == maxLoop {
			return nil, errors.New("the loop has more than 1,000,000 steps")
		}
		all = append(all, n)
	}
	return all, nil
}
