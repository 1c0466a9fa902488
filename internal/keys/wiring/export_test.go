package wiring

var OfferedBy = offeredBy
