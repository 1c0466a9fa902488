# shellcheck shell=bash
# The incidents of the script run that concern certificates, secrets, issuers and roles.
# shellcheck disable=SC2154 # the script run sets silent

new_key() { [ -e "$1.key" ] || openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out "$1.key"; }
authority() { new_key "$1" && openssl req -x509 -key "$1.key" -out "$1.pem" -subj "/CN=$1" -days 3650; }

# certify NAME CA EXTENSION... creates or renews NAME.pem. The variable digest selects the hash.
certify() {
	new_key "$1"
	openssl req -new -key "$1.key" -subj "/CN=$1" |
		openssl x509 -req -CA "$2.pem" -CAkey "$2.key" -days 900 "-${digest:-sha256}" -extfile <(printf '%s\n' "${@:3}") -out new.pem
	mv new.pem "$1.pem"
}

# certify_machine MACHINE CA [USAGES]
certify_machine() { certify "n$1" "$2" "subjectAltName=IP:10.0.0.$1,DNS:n$1" "extendedKeyUsage=${3:-serverAuth,clientAuth}"; }
certify_machines() { authority ca && for i in 1 2 3 100; do certify_machine $i ca; done; }
use_client_tls() {
	certify_machines
	flags+=(--tls-cert n%.pem --tls-key n%.key)
	export CONCORD_CLIENT_TLS_CA=ca.pem
}
use_peer_tls() { certify_machines && flags+=(--peer-tls-ca ca.pem --peer-tls-cert n%.pem --peer-tls-key n%.key); }

# https MACHINE FLAG... calls a member from machine 4.
https() { on 4 curl -fsS -m 5 --cacert ca.pem "https://10.0.0.$1:2379/livez" "${@:2}"; }

prepare_peer_key_usage() { use_peer_tls; }
incident_peer_key_usage() {
	certify_machine 3 ca serverAuth && stop 3 && start 3
	finds "$silent:n3" 'n3.*key usage' 'serverAuth and clientAuth'
	certify_machine 3 ca && recovers
}
prepare_missing_chain() { use_client_tls; }
incident_missing_chain() {
	certify_middle
	certify_machine 3 middle && keep https 3
	finds refusals 'does not trust.*n3|n3.*intermediate' 'intermediate'
	cat middle.pem >>n3.pem
	await https 3
	recovers
}
prepare_foreign_client_certificate() {
	use_client_tls && certify admin ca extendedKeyUsage=clientAuth
	flags+=(--tls-client-ca ca.pem)
	export CONCORD_CLIENT_TLS_CERT=admin.pem CONCORD_CLIENT_TLS_KEY=admin.key
}
incident_foreign_client_certificate() {
	authority other && certify web other extendedKeyUsage=clientAuth
	keep https 1 --cert web.pem --key web.key
	expect refusals '10.0.0.4.*unknown authority' 'a CA that the members trust' certify web ca extendedKeyUsage=clientAuth
	https 1 --cert web.pem --key web.key
}
incident_installed_replaced_authority() {
	cp n1/member/keys/ca.pem . && https 1
	c cluster rotate-keys --yes && c get kept && c cluster rotate-keys --finish --yes
	keep https 1
	expect refusals '10.0.0.4.*does not trust' 'the CA certificate' cp n1/member/rotated-keys/ca.pem .
	https 1
}
incident_exposed_secret() {
	install -m 644 secret exposed
	sleep 2 && stop 3 && start 3 --secret-file exposed
	finds member_failed:n3 'n3 has failed.*mode 0644.*chmod 600' 'the permissions'
	chmod 600 exposed && start 3 --secret-file exposed && recovers
}
incident_secret_is_dir() {
	cp secret own && restart 3 --secret-file own
	stop 3 && rm own && mkdir -m 755 own && start 3 --secret-file own
	finds member_down:n3 'n3 .*connection refused' 'start n3 again; if that fails, run doctor on its machine'
	if grep 'failed to start' output; then return 1; fi # the note is only on machine 3
	await prints 'failed to start' on 3 "$CONCORD" doctor
	grep -o 'on this machine, n3 failed to start.*secret-file.*directory.*' output >found
	rmdir own && cp secret own && start 3 --secret-file own && recovers
}

add_role() { c role add deploy && c role grant deploy readwrite --prefix app/; }
restore_role() { add_role && c token create --name renewed --role deploy >web; }
incident_deleted_role() {
	# shellcheck disable=SC2094 # the name is no input file
	add_role && c token create --name web --role deploy >web
	c role rm deploy && keep http web /v1/keys/app/a -X PUT -d 1
	expect refusals 'token:web.*(permission|role)' 'permission|role' restore_role
	as web put app/a 1
}

issuer=https://10.0.0.100:8443
set_issuer() { c issuer set ci "$issuer" --audience concord --issuer-ca ca.pem; }

# sign CLAIMS replaces the JWT of the function workload.
sign() { curl -fsS -m 5 --cacert ca.pem "$issuer/sign" -d "$1" >new.jwt && mv new.jwt jwt; }
workload() { on 4 env -u CONCORD_TOKEN_FILE "$CONCORD" put app/a 1 --jwt-source file:jwt; }
trust_issuer() {
	[ -e ca.pem ] || certify_machines
	"$FAKES/fakeissuer" 10.0.0.100:8443 n100.pem n100.key &
	await sign '{}'
	set_issuer
	add_role && c issuer rule set web --issuer ci --claim sub=web --role deploy
	workload
}
incident_wrong_audience() {
	trust_issuer && sign '{"aud":"kubernetes"}' && keep workload
	expect refusals '10.0.0.4.*audience "kubernetes"' 'an audience that' sign '{}'
	prints concord follow 'issuer ls'
	workload
}
incident_issuer_clock() {
	trust_issuer && sign "{\"nbf\":$((EPOCHSECONDS + 1800))}" && keep workload
	expect refusals '10.0.0.4.*not valid yet' 'clocks of the issuer' sign '{}'
	workload
}
incident_renamed_issuer() {
	trust_issuer && sign '{"iss":"https://10.0.0.100:8443/v2"}' && keep workload
	expect refusals '10.0.0.4.*no issuer.*8443/v2' 'a JWT with a URL' sign '{}'
	workload
}
log_in() { curl -sf 10.0.0.1:2379/v3/auth/authenticate -d '{"name":"web","password":"longpassword"}' | grep -oP '"token": ?"\K[^"]+' >web; }
prepare_expired_login() { openssl rand -hex 32 >hmac && flags+=(--auth-token 'jwt,sign-method=HS256,priv-key=hmac,ttl=5s'); }
incident_expired_login() {
	add_user
	log_in && keep http web /v1/keys/app/a
	finds stray_requests '10.0.0.100.*its login expired' 'log in again'
	log_in && corrected http web /v1/keys/app/a -X PUT -d 1 && recovers
}
prepare_no_client_certificate() { prepare_foreign_client_certificate; }
incident_no_client_certificate() {
	keep https 1
	expect refusals "10.0.0.4.*didn't provide a certificate" 'a current certificate' corrected https 1 --cert admin.pem --key admin.key
}
prepare_certificate_as_key() { use_client_tls; }
incident_certificate_as_key() { fails_to_start 'a certificate rather than a key' --tls-key n3.pem; }
put_as() { env -u CONCORD_TOKEN_FILE "CONCORD_CLIENT_TLS_CERT=$1.pem" "CONCORD_CLIENT_TLS_KEY=$1.key" "$CONCORD" put app/a 1; }
add_user() { add_role && c user add web <<<longpassword && c user grant web deploy; }
prepare_certificate_without_user() { prepare_foreign_client_certificate; }
incident_certificate_without_user() {
	certify web ca extendedKeyUsage=clientAuth && keep put_as web
	finds refusals 'web .*no user has the common name' 'add a user with this name'
	add_user && put_as web && recovers
}
incident_renamed_subject() {
	trust_issuer && sign '{"sub":"store"}' && keep workload
	expect refusals 'no rule of the issuer ci matches' 'rule|concord can' c issuer rule set web --issuer ci --claim sub=store --role deploy
	workload
}
incident_encoded_token() {
	token plain && base64 -w0 plain >web && keep http web /v1/keys/app/a
	expect refusals '10.0.0.100.*does not have the form' 'a new token' renew web
}

# Doctor names the wrong form, but does not recognize the ID of a token.
incident_token_id() {
	token web && c token ls | grep -w web | grep -owE '[0-9a-f]{12,16}' >id
	keep http id /v1/keys/app/a
	expect refusals '10.0.0.100.*does not have the form' 'a new token' renew id
}
prepare_encrypted_key() { use_client_tls; }
incident_encrypted_key() {
	openssl pkey -in n3.key -aes256 -passout pass:sesame -out encrypted.key
	fails_to_start 'failed to parse private key' --tls-key encrypted.key
}
incident_expired_jwt() {
	trust_issuer && sign "{\"exp\":$((EPOCHSECONDS - 900))}" && keep workload
	expect refusals '10.0.0.4.*the JWT expired' 'JWT' sign '{}'
	workload
}

# proxy_issuer puts the issuer behind HAProxy. A second issuer at port 8444 has the next key.
proxy_issuer() {
	certify_machines && certify_machine 4 ca && cat n4.pem n4.key >proxy.pem
	"$FAKES/fakeissuer" 10.0.0.100:8444 n100.pem n100.key &
	issuer=https://10.0.0.4:8443
	serve_issuer 8443 && trust_issuer
}

# serve_issuer PORT LINE... selects the issuer, and adds lines to the settings of HAProxy.
serve_issuer() { balance 'bind :8443 ssl crt proxy.pem' 'mode http' "server issuer 10.0.0.100:$1 ssl verify none" "${@:2}"; }
incident_jwks_forbidden() {
	proxy_issuer && serve_issuer 8444 'http-request deny if { path /keys }'
	sign '{}' && keep workload
	finds issuer 'cannot read the keys of the issuer ci.*403 Forbidden' 'lets the member read its keys'
	serve_issuer 8444
	await workload
	recovers
}
incident_keys_moved() {
	proxy_issuer
	echo "{\"issuer\":\"$issuer\",\"jwks_uri\":\"$issuer/v2/keys\"}" >discovery
	serve_issuer 8444 'http-request return content-type application/json file discovery if { path_beg /.well-known }' \
		'http-request return status 404 if { path /keys }' 'http-request set-path /keys if { path /v2/keys }'
	sign '{}' && keep workload
	finds issuer 'cannot read the keys of the issuer ci.*404 Not Found' 'set the issuer again'
	set_issuer
	await workload
	recovers
}
incident_unpublished_key() {
	proxy_issuer && curl -fsS -m 5 --cacert ca.pem "$issuer/keys" >cached
	serve_issuer 8444 'http-request return content-type application/json file cached if { path /keys }'
	sign '{}' && keep workload
	finds refusals '10.0.0.4.*matches no key of its issuer' 'let the issuer publish'
	serve_issuer 8444
	await workload
	recovers
}
incident_issuer_new_ca() {
	proxy_issuer
	rm ca.key && authority ca && certify_machine 4 ca && cat n4.pem n4.key >proxy.pem
	serve_issuer 8444 && sign '{}' && keep workload
	finds issuer 'cannot read the keys of the issuer ci.*unknown authority' 'its CA has changed, set the issuer again .--issuer-ca'
	set_issuer
	await workload
	recovers
}

prepare_tls_dropped() { use_client_tls; }
incident_tls_dropped() {
	restart 2 --tls-cert= --tls-key= && keep https 2
	await first endpoint 'endpoint 10.0.0.2:2379.*HTTP response to HTTPS.*the TLS settings' >found
	restart 2 && https 2 && recovers
}

# redate NAME START END signs NAME.pem again for another period. 'openssl x509' can do so since 3.4.
redate() {
	touch issued
	printf '%s\n' '[own]' database=issued serial=serial policy=names copy_extensions=copy '[names]' commonName=supplied >ca.cfg
	openssl x509 -x509toreq -in "$1.pem" -key "$1.key" -copy_extensions copy -out request
	openssl ca -batch -notext -config ca.cfg -name own -cert ca.pem -keyfile ca.key -md sha256 -create_serial -outdir . \
		-startdate "$(date -u -d "$2" +%Y%m%d%H%M%SZ)" -enddate "$(date -u -d "$3" +%Y%m%d%H%M%SZ)" -in request -out new.pem
	mv new.pem "$1.pem"
}
prepare_future_cert() { use_client_tls; }
incident_future_cert() {
	redate n3 tomorrow '900 days' && restart 3 && keep https 3
	finds certificate:n3 'certificate of n3 for clients is not valid before' 'replace it; the member needs no restart'
	certify_machine 3 ca
	await https 3
	recovers
}
prepare_key_unreadable() { use_client_tls; }
incident_key_unreadable() {
	wrap unprivileged setpriv --bounding-set -dac_override,-dac_read_search
	sleep 2 && stop 3 && chown nobody n3.key && CONCORD=./unprivileged start 3
	finds member_failed:n3 'n3 has failed .*tls-key: .*permission denied' 'the owner or the permissions.*start n3 again'
	chown root n3.key && CONCORD=./unprivileged start 3 && recovers
}
certify_middle() { certify middle ca basicConstraints=critical,CA:TRUE keyUsage=keyCertSign; }
install_chain() { cat leaf.pem middle.pem >new.pem && mv new.pem n3.pem; }
prepare_expired_intermediate() { use_client_tls; }
incident_expired_intermediate() {
	certify_middle && certify_machine 3 middle && cp n3.pem leaf.pem
	redate middle yesterday '15 seconds' && install_chain && restart 3
	finds certificate_expired:n3 'a certificate authority has expired.*"middle", which n3 has' 'replace it; the member needs no restart'
	certify_middle && install_chain
	await https 3
	recovers
}
prepare_expired_root() { use_peer_tls; }
incident_expired_root() {
	cp ca.pem renewed.pem && redate ca yesterday '15 seconds'
	sleep 16 && stop 3 && start 3
	finds certificate_expired 'a certificate authority has expired.*"ca", which n. has in ca.pem' 'replace it; the member needs no restart'
	mv renewed.pem ca.pem && recovers
}
prepare_sha1_client() { prepare_foreign_client_certificate; }
incident_sha1_client() {
	digest=sha1 certify web ca extendedKeyUsage=clientAuth
	keep on 4 timeout 2 openssl s_client -quiet -connect 10.0.0.1:2379 -cert web.pem -key web.key -cipher DEFAULT@SECLEVEL=0
	expect refusals '10.0.0.4.*insecure algorithm ECDSA-SHA1' 'a current certificate' certify web ca extendedKeyUsage=clientAuth
	https 1 --cert web.pem --key web.key
}
prepare_critical_extension() { use_client_tls; }
incident_critical_extension() {
	certify n2 ca subjectAltName=IP:10.0.0.2 1.2.3.4=critical,ASN1:NULL
	await first endpoint '10.0.0.2.*unhandled critical extension.*give this member a current certificate' >found
	certify_machine 2 ca && recovers
}
prepare_name_constraints() { use_client_tls; }
incident_name_constraints() {
	certify middle ca basicConstraints=critical,CA:TRUE keyUsage=keyCertSign 'nameConstraints=critical,permitted;dirName:own' '[own]' CN=n3
	certify_machine 3 middle && cp n3.pem leaf.pem && install_chain
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	await first endpoint '10.0.0.3.*unhandled critical extension.*a current certificate.*from the CA of the others' >found
	certify_machine 3 ca && recovers
}
prepare_cn_only() { use_client_tls; }
incident_cn_only() {
	sleep 10 # n3 notes that its certificate contains the address
	certify n3 ca extendedKeyUsage=serverAuth && keep https 3
	finds certificate:n3 'certificate of n3 for clients no longer contains its address' 'replace it by one that contains 10.0.0.3'
	certify_machine 3 ca
	await https 3
	recovers
}
prepare_expired_client_cert() { prepare_foreign_client_certificate; }
incident_expired_client_cert() {
	certify web ca extendedKeyUsage=clientAuth && redate web yesterday '1 minute ago'
	keep https 1 --cert web.pem --key web.key
	expect refusals '10.0.0.4.*"web".*certificate has expired' 'a current certificate' certify web ca extendedKeyUsage=clientAuth
	https 1 --cert web.pem --key web.key
}
incident_installed_missed_rotation() {
	stop 3 && sleep 6
	c cluster rotate-keys --skip n3 --yes
	wrap installed env -C n3/member
	CONCORD=./installed launch 3 serve --config concord.yaml
	finds other_secret:n3 'n3 have different cluster secrets' "missed a replacement of the keys, stop it, .*'concord join TOKEN'"
	stop 3 && join_cluster 3
	await first keys 'old certificate authority is still in use'
	grep -m 1 '^  next: ' output >advice
	follow 'cluster rotate-keys' --yes && recovers
}
base64url() { basenc --base64url -w0 | tr -d =; }
change_algorithm() { prints 'not one of.*RS256' c can - read app/a <jwt && sign '{}'; }
incident_jwt_hs256() {
	local message
	trust_issuer
	message=$(printf '{"alg":"HS256","typ":"JWT"}' | base64url).$(cut -d. -f2 jwt)
	echo "$message.$(printf %s "$message" | openssl dgst -sha256 -hmac secret -binary | base64url)" >jwt
	keep workload
	expect refusals '10.0.0.4.*the algorithm "HS256"' 'concord can - read KEY' change_algorithm
	workload
}
incident_no_bearer() {
	token web && keep curl -m 5 -H "Authorization: Token $(cat web)" http://10.0.0.1:2379/v1/keys/app/a
	expect refusals '10.0.0.100.*a wrong scheme' "send only 'Bearer TOKEN'" corrected http web /v1/keys/app/a -X PUT -d 1
}
incident_quoted_token() {
	token plain && echo "\"$(cat plain)\"" >web && keep http web /v1/keys/app/a
	expect refusals '10.0.0.100.*such as a quote' "send only 'Bearer TOKEN'" cp plain web
	http web /v1/keys/app/a -X PUT -d 1
}
send_chain() { cat middle.pem >>web.pem; }
prepare_client_no_chain() { prepare_foreign_client_certificate; }
incident_client_no_chain() {
	certify_middle && certify web middle extendedKeyUsage=clientAuth
	keep https 1 --cert web.pem --key web.key
	expect refusals '10.0.0.4.*"web".*unknown authority' 'its intermediate certificates' send_chain
	https 1 --cert web.pem --key web.key
}
add_expiry() { prints 'lacks the claim exp$' c can - read app/a <jwt && sign '{}'; }
incident_jwt_no_expiry() {
	trust_issuer && sign '{"exp":null}' && keep workload
	expect refusals '10.0.0.4.*the JWT lacks the claim exp' 'concord can - read KEY' add_expiry
	workload
	sign '{"sub":""}'
	prints 'lacks the claim sub$' workload
}
add_subject() { prints 'lacks the claim sub$' c can - read app/a <jwt && sign '{}'; }
incident_jwt_no_subject() {
	trust_issuer && sign '{"sub":null}' && keep workload
	expect refusals '10.0.0.4.*the JWT lacks the claim sub' 'concord can - read KEY' add_subject
	workload
}
log_in_with() { curl -sf -m 20 10.0.0.1:2379/v3/auth/authenticate -d "{\"name\":\"web\",\"password\":\"$1\"}"; }
incident_password_dollar() {
	local password="longpassword\$unset" expanded=longpassword
	c user add web <<<"$password" && keep log_in_with $expanded
	details 'the user "web", which exists'
	finds refusals '10.0.0.100.*the password is wrong' 'correct the password of the program'
	corrected await log_in_with "$password" && recovers
}
