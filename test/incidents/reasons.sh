# shellcheck shell=bash
# The incidents of the script run whose finding must keep its measured cause, but no value.

hides() { ! grep -E "$1" output; }
render_json() {
	c put app/db '{"a":1}' && echo '{{ (key "app/db" | parseJSON).a }}' >template
	launch 4 template template result --report web "$@"
	await grep 1 result
}
incident_template_bad_json() {
	render_json && c put app/db '{"a":CANARY}'
	details 'cannot be rendered: line 1, column 19, at parseJSON$'
	hides 'CANARY|app/db'
	expect configuration 'could not apply its configuration' 'correct the keys' c put app/db '{"a":2}'
}
incident_template_checker_gone() {
	cp /bin/true checker && render_json --check './checker {}' && rm checker && c put app/db '{"a":2}'
	details 'check has failed with exit code 127.*not found'
	expect configuration 'could not apply its configuration' 'the program and its files' cp /bin/true checker
}
incident_run_check_hangs() {
	c put app/pause 0
	# shellcheck disable=SC2016 # the check expands the variable
	launch 4 run --prefix app/ --report web --command-timeout 2s --check 'sleep $PAUSE' -- sleep 600
	await prints web c readers
	c put app/pause 60
	details 'check has not ended within the --command-timeout of 2s'
	expect configuration 'could not apply its configuration' 'correct the keys' c put app/pause 0
}
incident_gateway_field() {
	token web && keep http web /v3/kv/put -H 'Content-Encoding: identity' -d '{"key":"YXBwL2E=","value":"CANARY !"}'
	details 'invalid value for bytes field value$'
	hides CANARY
	expect client_errors 'cannot decode their body' 'base64' corrected http web /v3/kv/put -d '{"key":"YXBwL2E=","value":"MQ=="}'
}
