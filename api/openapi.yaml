openapi: 3.1.0
info:
  title: Concord
  version: 0.2.0
  description: |
    Concord's own API for keys, locks, services and the cluster. Every member serves it on its
    client port, together with etcd's gRPC API and JSON gateway. Members forward changes
    to the leader.

    IDs are hexadecimal strings. The names of durations end with _ms or _us, the
    names of sizes with _bytes. An empty request body is equal to {}. Unknown fields are
    rejected. The routes for keys also reject unknown parameters.

    If authentication is enabled, every request needs the header Authorization with
    "Bearer " and a token: an access token, or a login token of etcd's method
    Authenticate (POST /v3/auth/authenticate). A client certificate is also
    accepted; requests for the cluster and for access tokens then need
    Content-Type: application/json. Every user may make requests that only read, but keys need
    a permission. Changes of the cluster need the role root or concord:cluster. Changes of
    access tokens need the role root or concord:auth.
paths:
  /v1/cluster/status:
    get:
      summary: Get the status of all members and a summary.
      description: |
        The member requests the status of all other members and waits for at most
        one second. It does not need a quorum.
      responses:
        "200": {description: Done., content: {application/json: {schema: {$ref: "#/components/schemas/Status"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/members:
    get:
      summary: List the members (linearizable read).
      responses:
        "200": {description: Done., content: {application/json: {schema: {$ref: "#/components/schemas/Members"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/autopilot:
    get:
      summary: Get the autopilot settings and its next action.
      responses:
        "200": {description: Done., content: {application/json: {schema: {$ref: "#/components/schemas/Autopilot"}}}}
        default: {$ref: "#/components/responses/Error"}
    put:
      summary: Change the autopilot settings. Missing fields keep their value.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                enabled: {type: boolean}
                voters: {type: integer, description: "An odd number; 0 means 3, or 5 if the cluster was formed with 5 or more members."}
                dead_after_ms: {type: integer}
      responses:
        "200": {description: Done., content: {application/json: {schema: {$ref: "#/components/schemas/Autopilot"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/reads:
    get:
      summary: Get the read settings.
      responses:
        "200": {description: Done., content: {application/json: {schema: {$ref: "#/components/schemas/Reads"}}}}
        default: {$ref: "#/components/responses/Error"}
    put:
      summary: Change the read settings. Missing fields keep their value.
      requestBody:
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Reads"}
      responses:
        "200": {description: Done., content: {application/json: {schema: {$ref: "#/components/schemas/Reads"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/add:
    post:
      summary: Add a member as a learner, before it is started.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              required: [peer_addrs]
              properties:
                peer_addrs: {type: array, items: {type: string}, description: "HOST:PORT for other members."}
                name: {type: string}
      responses:
        "200": {$ref: "#/components/responses/MemberChange"}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/promote:
    post:
      summary: Promote a learner to a voter. It must have caught up with the leader.
      requestBody: {$ref: "#/components/requestBodies/MemberRef"}
      responses:
        "200": {$ref: "#/components/responses/MemberChange"}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/remove:
    post:
      summary: Remove a member permanently. Rejected if the remaining members would have no quorum.
      requestBody: {$ref: "#/components/requestBodies/MemberRef"}
      responses:
        "200": {$ref: "#/components/responses/MemberChange"}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/move-leader:
    post:
      summary: Transfer leadership to a voter. Returns the new leader.
      description: If member is missing, the leader selects the most up-to-date voter.
      requestBody: {$ref: "#/components/requestBodies/MemberRef"}
      responses:
        "200": {$ref: "#/components/responses/MemberChange"}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/leave:
    post:
      summary: Remove the member that receives the request, and stop it.
      description: |
        If member is set, it must be the member that receives the request. Rejected
        if the remaining members would have no quorum.
      requestBody: {$ref: "#/components/requestBodies/MemberRef"}
      responses:
        "200": {$ref: "#/components/responses/MemberChange"}
        default: {$ref: "#/components/responses/Error"}
  /v1/log-level:
    get:
      summary: Get the log level of this member.
      description: Requires permission to read telemetry.
      responses:
        "200": {description: Done., content: {application/json: {schema: {$ref: "#/components/schemas/LogLevel"}}}}
        default: {$ref: "#/components/responses/Error"}
    put:
      summary: Change the log level until the member restarts.
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/LogLevel"}}}}
      responses:
        "200": {description: Done., content: {application/json: {schema: {$ref: "#/components/schemas/LogLevel"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/auth/tokens:
    get:
      summary: List the access tokens, without their secrets.
      description: |
        Callers without permission to manage tokens receive only the token that they
        sent with the request.
      responses:
        "200": {description: Done., content: {application/json: {schema: {$ref: "#/components/schemas/Tokens"}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      summary: Create an access token. It is immediately valid on every member.
      description: |
        Recommended: create the secret yourself and send only its SHA-256. The
        secret is then never sent to a member before it is used.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                name: {type: string, description: Unique name; may be empty.}
                roles: {type: array, items: {type: string}, description: "Names of roles; also root, concord:cluster, concord:auth, concord:backup and concord:telemetry."}
                permissions: {type: array, items: {$ref: "#/components/schemas/Permission"}, description: Additional permissions.}
                ttl_ms: {type: integer, description: The lifetime; 0 means that it does not expire.}
                sha256: {type: string, description: "SHA-256 of the secret, 64 hexadecimal digits. A secret consists of \"sk_concord_\", 43 random letters and digits and a checksum. If sha256 is missing, the member creates a secret."}
      responses:
        "200":
          description: Done.
          content:
            application/json:
              schema:
                type: object
                properties:
                  token: {$ref: "#/components/schemas/Token"}
                  secret: {type: string, description: "The secret. No other response contains it. Missing if the request had sha256."}
                  revision: {type: integer, description: The revision of the store in this response.}
                  time_ms: {type: integer, description: The cluster time of this revision.}
        default: {$ref: "#/components/responses/Error"}
  /v1/auth/tokens/{name}:
    delete:
      summary: Revoke an access token on all members, and end its watches.
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: "The ID or name of the token, or the SHA-256 of its secret. The secret itself is rejected."}
      responses:
        "200":
          description: Done.
          content:
            application/json:
              schema:
                type: object
                properties:
                  id: {type: string}
                  name: {type: string}
                  revision: {type: integer, description: The revision of the store in this response.}
                  time_ms: {type: integer, description: The cluster time of this revision.}
        default: {$ref: "#/components/responses/Error"}
  /v1/auth/can:
    post:
      summary: Check whether a user or token may read or write keys.
      description: Every caller may check its own access.
      requestBody:
        content:
          application/json:
            schema:
              allOf:
                - {$ref: "#/components/schemas/Permission"}
                - type: object
                  required: [who]
                  properties:
                    who: {type: string, description: "A user name, or the ID, SHA-256 or name of an access token. If both exist, the prefix user: or token: selects one."}
      responses:
        "200":
          description: The result.
          content:
            application/json:
              schema:
                type: object
                properties:
                  allowed: {type: boolean}
                  because: {type: string, enum: [authentication is off, role root, permissions, no permission, unknown user or token]}
                  rules: {type: array, items: {$ref: "#/components/schemas/Rule"}, description: The permissions that together allow the access.}
                  missing: {anyOf: [{$ref: "#/components/schemas/Permission"}, {type: "null"}], description: The first key without permission; null if the access is allowed.}
                  revision: {type: integer, description: The revision of the store in this response.}
                  time_ms: {type: integer, description: The cluster time of this revision.}
        default: {$ref: "#/components/responses/Error"}
  /v1/keys/{key}:
    description: |
      One key. The key is the rest of the path, percent-decoded: it can contain slashes, //
      and .. segments. Some clients and proxies change such paths; use /v1/keys?key=KEY for
      these keys.
    parameters:
      - {name: key, in: path, required: true, schema: {type: string}, description: The key.}
    get:
      summary: Get the value of a key.
      description: |
        The response body is the value. With "Accept: application/json", it is a JSON object
        with the value and the revisions. The ETag is the revision of the last change.
      parameters:
        - {$ref: "#/components/parameters/rev"}
        - {$ref: "#/components/parameters/at"}
        - {$ref: "#/components/parameters/consistency"}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
      responses:
        "200": {$ref: "#/components/responses/Value"}
        "304": {description: "The key has not changed since the revision in If-None-Match. A request for JSON always receives the status 200 instead.", headers: {ETag: {$ref: "#/components/headers/ETag"}}}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
    put:
      summary: Store the request body as the value of a key.
      parameters:
        - {$ref: "#/components/parameters/ttl"}
        - {$ref: "#/components/parameters/lease"}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
      requestBody: {$ref: "#/components/requestBodies/Value"}
      responses:
        "200": {$ref: "#/components/responses/Written"}
        "201": {$ref: "#/components/responses/Written"}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
    patch:
      summary: Merge JSON into the value of a key (RFC 7396).
      description: |
        Fields of the patch replace those of the value, and null removes a field. If the key
        does not exist, the patch is merged into an empty object. Concurrent patches lose no
        changes. The key retains its lease and its TTL, unless the request sets one of them.
      parameters:
        - {$ref: "#/components/parameters/ttl"}
        - {$ref: "#/components/parameters/lease"}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
      requestBody: {$ref: "#/components/requestBodies/MergePatch"}
      responses:
        "200": {$ref: "#/components/responses/Written"}
        "201": {$ref: "#/components/responses/Written"}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
    delete:
      summary: Delete a key.
      parameters:
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
      responses:
        "200": {$ref: "#/components/responses/Deleted"}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
  /v1/keys:
    get:
      summary: List keys, or get the key in the parameter key.
      description: |
        Without key, the response is a list of all keys that start with prefix. A long list is
        sent while it is read. After an error, the response then ends early, and its JSON is
        incomplete.
      parameters:
        - {$ref: "#/components/parameters/key"}
        - {name: prefix, in: query, schema: {type: string}, description: List the keys that start with this text.}
        - {name: delimiter, in: query, schema: {type: string}, description: "List one level: keys that contain the delimiter after the prefix are counted, and listed as one item."}
        - {name: limit, in: query, schema: {type: integer, minimum: 0}, description: The maximum number of items; 0 means no limit.}
        - {name: start-after, in: query, schema: {type: string}, description: List only items that sort after this text.}
        - {name: keys-only, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: List keys without their values.}
        - {name: where, in: query, schema: {type: string}, description: "List only keys that match this expression, as in role == \"web\" && weight > 0."}
        - {$ref: "#/components/parameters/rev"}
        - {$ref: "#/components/parameters/at"}
        - {$ref: "#/components/parameters/consistency"}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
      responses:
        "200":
          description: The list, or the value of the key in the parameter key.
          content:
            application/json: {schema: {}}
            text/plain: {schema: {type: string}}
            application/octet-stream: {schema: {}}
        "304": {description: "The key has not changed since the revision in If-None-Match. A request for JSON always receives the status 200 instead.", headers: {ETag: {$ref: "#/components/headers/ETag"}}}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
    put:
      summary: Store the request body as the value of the key in the parameter key.
      parameters:
        - {$ref: "#/components/parameters/key"}
        - {$ref: "#/components/parameters/ttl"}
        - {$ref: "#/components/parameters/lease"}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
      requestBody: {$ref: "#/components/requestBodies/Value"}
      responses:
        "200": {$ref: "#/components/responses/Written"}
        "201": {$ref: "#/components/responses/Written"}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
    patch:
      summary: Merge JSON into the value of the key in the parameter key.
      parameters:
        - {$ref: "#/components/parameters/key"}
        - {$ref: "#/components/parameters/ttl"}
        - {$ref: "#/components/parameters/lease"}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
      requestBody: {$ref: "#/components/requestBodies/MergePatch"}
      responses:
        "200": {$ref: "#/components/responses/Written"}
        "201": {$ref: "#/components/responses/Written"}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
    delete:
      summary: Delete the key in the parameter key, or all keys with a prefix.
      description: An empty prefix is rejected.
      parameters:
        - {$ref: "#/components/parameters/key"}
        - {name: prefix, in: query, schema: {type: string}, description: Delete the keys that start with this text.}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
      responses:
        "200": {$ref: "#/components/responses/Deleted"}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
  /v1/txn:
    post:
      summary: Execute several operations at one revision if all conditions are true.
      description: |
        If a condition is false, the operations in else are executed. Without else, the
        response then has the status 412, and nothing is done.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/Transaction"}}
      responses:
        "200":
          description: Done.
          content:
            application/json:
              schema:
                type: object
                required: [succeeded, results, revision]
                additionalProperties: false
                properties:
                  succeeded: {type: boolean, description: Whether all conditions were true.}
                  results:
                    type: array
                    description: The result of each operation.
                    items:
                      type: object
                      additionalProperties: false
                      properties:
                        deleted: {type: integer, description: The number of deleted keys.}
                        keys: {type: array, items: {$ref: "#/components/schemas/Key", unevaluatedProperties: false}}
                  revision: {type: integer}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
  /v1/revision:
    get:
      summary: Get the revision that the store had at a time.
      description: Use the result as the parameter rev, so that several requests read the same state.
      parameters:
        - {name: at, in: query, required: true, schema: {type: string}, description: "A duration before now, as in 90s, or a time, as in 2026-01-31T12:00:00Z. The revision can be a few seconds older."}
      responses:
        "200":
          description: Done.
          content:
            application/json:
              schema: {type: object, required: [revision], additionalProperties: false, properties: {revision: {type: integer}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/watch:
    get:
      summary: Stream the changes of keys as server-sent events.
      description: |
        The stream contains the changes of all keys and prefixes in the parameters; without
        them, the changes of all keys. Each event contains all changes of one revision. Its ID
        is the revision. Browsers send the last ID when they reconnect, and then miss no change
        and receive none twice, also on another member. An event without data only advances
        the ID. After an error, the last event has the type "failed" and contains the error.

        With authentication, this route also accepts the login token in the cookie "token".
      parameters:
        - {name: prefix, in: query, schema: {type: array, items: {type: string}}, description: Watch the keys that start with this text. The parameter can be repeated.}
        - {name: key, in: query, schema: {type: array, items: {type: string}}, description: Watch this key. The parameter can be repeated.}
        - {name: where, in: query, schema: {type: string}, description: "Send only changes of keys that match this expression before or after the change, as in role == \"web\"."}
        - {name: changed, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: Skip writes of an identical value.}
        - {name: initial, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: "Send the current keys first, unless the stream continues after an ID whose changes are still available."}
        - {name: prev, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: Include the previous state of each key.}
        - {name: after, in: query, schema: {type: integer, minimum: 0}, description: Continue after this ID. The header Last-Event-ID has priority.}
        - {name: Last-Event-ID, in: header, schema: {type: string}, description: Continue after this ID. Browsers set this header when they reconnect.}
      responses:
        "200":
          description: Each event contains the schema Changes as JSON.
          content:
            text/event-stream: {schema: {type: string}}
        default: {$ref: "#/components/responses/Error"}
  /v1/locks/{name}:
    description: |
      One lock. The name is the rest of the path, and can contain slashes. The lease in the
      response to POST identifies the holder: every member accepts requests to renew and to
      release the lock. To write only while the lock is held, use POST /v1/txn with the
      condition {"key": KEY, "create_revision": TOKEN}.
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}, description: The name of the lock.}
    get:
      summary: List the holders of a lock and the waiting clients.
      responses:
        "200": {$ref: "#/components/responses/Locks"}
        default: {$ref: "#/components/responses/Error"}
    post:
      summary: Acquire a lock.
      description: |
        The response has the status 409 if another client holds the lock. After a successful
        response, the client must renew the lock before ttl_ms has passed, for example once
        per third of this time. If the client disconnects while it waits, it loses its place
        in the queue. If it disconnects later, the lock is released after ttl_ms.
      parameters:
        - {name: ttl, in: query, schema: {type: string}, example: 30s, description: Time after which the lock is released unless the client renews it; default 10s.}
        - {name: wait, in: query, schema: {type: string}, example: 30s, description: "Maximum time to wait for the lock. Without this parameter, the request does not wait."}
        - {name: shared, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: Share the lock with other clients that request a shared lock.}
        - {name: slots, in: query, schema: {type: integer, minimum: 1}, description: Let this number of clients hold the lock at the same time.}
        - {name: owner, in: query, schema: {type: string, maxLength: 256}, description: "Text that describes the client in lists; default: the header User-Agent."}
      responses:
        "200": {$ref: "#/components/responses/Lock"}
        default: {$ref: "#/components/responses/Error"}
    put:
      summary: Renew a lock.
      description: |
        The lock is held for ttl_ms after the client has sent the request. The response has the
        status 409 if the lock is lost.
      parameters:
        - {$ref: "#/components/parameters/lockLease"}
      responses:
        "200": {$ref: "#/components/responses/Lock"}
        default: {$ref: "#/components/responses/Error"}
    delete:
      summary: Release a lock.
      description: The member revokes the lease, which also deletes other keys that are attached to the lease.
      parameters:
        - {$ref: "#/components/parameters/lockLease"}
      responses:
        "200":
          description: Done.
          content:
            application/json:
              schema: {type: object, required: [name, released], additionalProperties: false, properties: {name: {type: string}, released: {type: boolean}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/locks:
    get:
      summary: List the locks and elections with their holders and waiting clients.
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: Only locks whose name starts with this text.}
      responses:
        "200": {$ref: "#/components/responses/Locks"}
        default: {$ref: "#/components/responses/Error"}
  /v1/services:
    get:
      summary: List all services with their healthy instances.
      description: The caller needs the permission to read the prefix _concord/services/.
      parameters:
        - {$ref: "#/components/parameters/serviceTag"}
        - {$ref: "#/components/parameters/serviceAll"}
        - {$ref: "#/components/parameters/serviceFormat"}
        - {$ref: "#/components/parameters/consistency"}
      responses:
        "200":
          description: The schema Services, or with format=prometheus the schema Targets.
          headers: {Concord-Mass-Failure: {$ref: "#/components/headers/MassFailure"}}
          content:
            application/json: {schema: {oneOf: [{$ref: "#/components/schemas/Services"}, {$ref: "#/components/schemas/Targets"}]}}
            text/plain: {schema: {type: string}}
        default: {$ref: "#/components/responses/Error"}
  /v1/services/{instance}:
    description: |
      The rest of the path is SERVICE or SERVICE/ID. The caller needs a permission for the prefix
      _concord/services/SERVICE/.
    parameters:
      - {name: instance, in: path, required: true, schema: {type: string}}
    get:
      summary: Get the healthy instances of the service SERVICE, once or as server-sent events.
      description: |
        An unknown service has no instances. With the parameter watch, or with the header
        "Accept: text/event-stream", the response is an event stream. The stream has one event
        at its start and one event after each change. Each event contains the whole response.
        After an error, the last event has the type "failed" and contains the error.

        With authentication, this route also accepts the login token in the cookie "token".
      parameters:
        - {$ref: "#/components/parameters/serviceTag"}
        - {$ref: "#/components/parameters/serviceAll"}
        - {$ref: "#/components/parameters/serviceFormat"}
        - {$ref: "#/components/parameters/consistency"}
        - {name: watch, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: Respond with an event stream.}
      responses:
        "200":
          description: The schema Service, or with format=prometheus the schema Targets.
          headers: {Concord-Mass-Failure: {$ref: "#/components/headers/MassFailure"}}
          content:
            application/json: {schema: {oneOf: [{$ref: "#/components/schemas/Service"}, {$ref: "#/components/schemas/Targets"}]}}
            text/plain: {schema: {type: string}}
            text/event-stream: {schema: {type: string}}
        default: {$ref: "#/components/responses/Error"}
    put:
      summary: Register an instance, or renew its lease.
      description: |
        The default ID is ADDRESS:PORT. If the instance has not changed, the request only renews
        the lease. A health check also needs the permission to write the prefix
        _concord/service-checks/SERVICE/.
      parameters:
        - {name: ttl, in: query, schema: {type: string}, description: "Remove the instance after this time, unless the request is repeated. The default is 10s, or no TTL for an instance with a check."}
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/Instance"}}
      responses:
        "200": {description: The instance with all defaults., content: {application/json: {schema: {$ref: "#/components/schemas/Instance"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      summary: Deregister the instance SERVICE/ID.
      responses:
        "200":
          description: Done.
          content:
            application/json:
              schema: {type: object, required: [service, id, deregistered], properties: {service: {type: string}, id: {type: string}, deregistered: {type: boolean}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/openapi.yaml:
    get:
      summary: Get this description.
      responses:
        "200": {description: This description., content: {application/yaml: {schema: {}}}}
components:
  headers:
    ETag: {description: "The revision of the last change of the key, in quotes.", schema: {type: string, pattern: "^\"[0-9]+\"$"}}
    MassFailure: {description: The response contains the last healthy instances after a mass failure., schema: {type: string, enum: ["true"]}}
  parameters:
    serviceTag: {name: tag, in: query, schema: {type: array, items: {type: string}}, description: Only instances with this tag. The parameter can be repeated.}
    serviceAll: {name: all, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: Also instances that are not healthy.}
    serviceFormat: {name: format, in: query, schema: {type: string, enum: [json, prometheus, hosts, text]}, description: "hosts has the format of /etc/hosts. text has one line per instance, with HOST:PORT and the weight."}
    lockLease: {name: lease, in: query, required: true, schema: {type: string}, description: The lease in the response to POST.}
    key: {name: key, in: query, schema: {type: string}, description: The key.}
    rev: {name: rev, in: query, schema: {type: integer, minimum: 0}, description: Read at this revision; 0 means the latest.}
    at: {name: at, in: query, schema: {type: string}, description: "Read the state at this time: a duration before now, as in 90s, or a time, as in 2026-01-31T12:00:00Z. The state can be a few seconds older."}
    consistency: {name: consistency, in: query, schema: {type: string, enum: [strong, leader, eventual]}, description: "strong (default) is linearizable; eventual can be outdated, but needs no quorum."}
    ttl: {name: ttl, in: query, schema: {type: string}, description: "Delete the key after this time, as in 30s, unless it is written again."}
    lease: {name: lease, in: query, schema: {type: string}, description: Attach the key to the lease with this hexadecimal ID.}
    IfMatch: {name: If-Match, in: header, schema: {type: string}, description: "Continue only if the key has one of these ETags, or * if it exists."}
    IfNoneMatch: {name: If-None-Match, in: header, schema: {type: string}, description: "Continue only if the key has none of these ETags, or * if it does not exist."}
  requestBodies:
    Value:
      description: The value. Its type is ignored.
      content: {"*/*": {schema: {}}}
    MergePatch:
      required: true
      description: A JSON merge patch.
      content:
        application/merge-patch+json: {schema: {}}
        application/json: {schema: {}}
        application/x-www-form-urlencoded: {schema: {}}
    MemberRef:
      content:
        application/json:
          schema:
            type: object
            properties:
              member: {type: string, description: The name or ID of a member.}
  responses:
    Lock:
      description: The client holds the lock.
      content:
        application/json: {schema: {$ref: "#/components/schemas/Lock"}}
    Locks:
      description: The clients of each lock, in the order in which they acquire the lock.
      content:
        application/json:
          schema:
            type: object
            required: [locks]
            additionalProperties: false
            properties:
              locks: {type: array, items: {$ref: "#/components/schemas/LockClient"}}
    Value:
      description: "The value, or a JSON object if the request has \"Accept: application/json\"."
      headers: {ETag: {$ref: "#/components/headers/ETag"}}
      content:
        text/plain: {schema: {type: string}}
        application/json: {schema: {}}
        application/octet-stream: {schema: {}}
    Written:
      description: Done. The status 201 means that the key did not exist.
      headers: {ETag: {$ref: "#/components/headers/ETag"}}
      content:
        application/json:
          schema: {type: object, required: [revision], additionalProperties: false, properties: {revision: {type: integer}}}
    Deleted:
      description: Done.
      content:
        application/json:
          schema: {type: object, required: [deleted, revision], additionalProperties: false, properties: {deleted: {type: integer}, revision: {type: integer}}}
    ConditionFailed:
      description: A condition is false. Nothing was done.
      headers: {ETag: {$ref: "#/components/headers/ETag"}}
      content:
        application/json: {schema: {$ref: "#/components/schemas/Error"}}
    MemberChange:
      description: Done.
      content:
        application/json:
          schema:
            type: object
            properties:
              member: {$ref: "#/components/schemas/Member"}
    Error:
      description: |
        The request had no effect, unless the message states that the result is
        unknown. Status codes: 400 invalid request, 401 not authenticated, 403 no
        permission, 404 not found, 405 wrong method, 409 not possible in the current
        state, 413 request too large, 429 too many requests, 501 not supported by
        this member, 503 no quorum.
      content:
        application/json: {schema: {$ref: "#/components/schemas/Error"}}
  schemas:
    Services:
      type: object
      required: [services]
      additionalProperties: false
      properties:
        services: {type: array, items: {$ref: "#/components/schemas/Service"}}
    Service:
      type: object
      required: [name, instances, mass_failure]
      additionalProperties: false
      properties:
        name: {type: string}
        instances: {type: array, items: {$ref: "#/components/schemas/Instance"}}
        mass_failure: {type: boolean, description: The list contains the last healthy instances after a mass failure.}
        invalid:
          type: array
          description: Keys of the service that do not contain a valid instance.
          items: {type: object, properties: {key: {type: string}, reason: {type: string}}}
    Instance:
      type: object
      required: [address, port]
      additionalProperties: false
      properties:
        service: {type: string}
        id: {type: string}
        address: {type: string, description: An IP address or a host name.}
        port: {type: integer, minimum: 1, maximum: 65535}
        tags: {type: array, items: {type: string}}
        meta: {type: object, additionalProperties: {type: string}}
        weight: {type: integer, minimum: 1, maximum: 65535}
        check: {$ref: "#/components/schemas/Check"}
        ttl_ms: {type: integer, description: Only in the response to a registration.}
        state: {type: string, enum: [up, down, unknown], description: Only in the response to a read.}
        reason: {type: string, description: The reason for a state other than up.}
        retained: {type: boolean, description: "The instance has failed, but remains in the list because of a mass failure."}
    Check:
      type: object
      required: [url]
      additionalProperties: false
      properties:
        url: {type: string, description: "tcp://HOST:PORT, http(s)://HOST:PORT/PATH or grpc(s)://HOST:PORT/SERVICE. The short forms tcp, grpc and /PATH use the address of the instance."}
        interval: {type: string, default: 5s}
        timeout: {type: string, default: 2s}
        up_after: {type: integer, default: 2, description: Consecutive successful tests after which the instance is up.}
        down_after: {type: integer, default: 3, description: Consecutive failed tests after which the instance is down.}
        remove_after: {type: string, description: Deregister the instance after it has been down for this time.}
        skip_verify: {type: boolean, description: Accept any TLS certificate of the target.}
    Targets:
      type: array
      description: The format of the HTTP service discovery of Prometheus.
      items:
        type: object
        required: [targets, labels]
        properties: {targets: {type: array, items: {type: string}}, labels: {type: object, additionalProperties: {type: string}}}
    Lock:
      type: object
      required: [name, key, token, lease, ttl_ms]
      additionalProperties: false
      properties:
        name: {type: string}
        key: {type: string, description: A key that exists as long as the client holds the lock.}
        token: {type: integer, description: "The fencing token: the create revision of the key. Each later holder has a higher token."}
        lease: {type: string, description: Identifies the holder in requests to renew and to release the lock.}
        ttl_ms: {type: integer}
    LockClient:
      type: object
      required: [name, held, mode, key, token, lease]
      properties:
        name: {type: string}
        held: {type: boolean, description: Whether the client holds the lock; otherwise it waits.}
        mode: {type: string, enum: [exclusive, shared, slots]}
        slots: {type: integer}
        key: {type: string}
        token: {type: integer}
        lease: {type: string}
        started: {type: string, format: date-time, description: When the client requested the lock. This and the next fields are missing for locks of etcd's clients.}
        host: {type: string}
        address: {type: string}
        process: {type: string}
        pid: {type: integer}
        info: {description: JSON that the client has set.}
        value: {type: string, description: The value of a candidate in an election.}
    Error:
      type: object
      required: [code, message, next]
      properties:
        code: {type: string, enum: [internal, invalid_argument, not_found, exists, failed_precondition, out_of_range, resource_exhausted, unavailable, permission_denied, unauthenticated, data_loss, canceled, unsupported]}
        message: {type: string}
        next: {type: string, description: The next step; may be empty.}
        reason: {type: string, description: Identifies the error for programs.}
    Key:
      type: object
      description: A key. Keys and values that are not valid UTF-8 use the fields with _base64.
      required: [mod_revision]
      properties:
        key: {type: string}
        key_base64: {type: string}
        value: {type: string}
        value_base64: {type: string}
        create_revision: {type: integer, description: The revision of the put that created the key.}
        mod_revision: {type: integer, description: The revision of the last change.}
        version: {type: integer, description: The number of puts since the key was created.}
        lease: {type: string, description: The hexadecimal ID of the lease.}
        ttl_ms: {type: integer, description: The remaining time of the key's own TTL.}
    SingleKey:
      description: "The response to a request for one key with \"Accept: application/json\"."
      allOf: [{$ref: "#/components/schemas/Key"}]
      required: [revision]
      unevaluatedProperties: false
      properties:
        revision: {type: integer, description: The revision of the store.}
    KeyList:
      description: The response to a request for several keys.
      type: object
      required: [keys, revision]
      additionalProperties: false
      properties:
        keys:
          type: array
          items:
            anyOf:
              - {$ref: "#/components/schemas/Key", unevaluatedProperties: false}
              - type: object
                description: "With delimiter: several keys with the same start."
                required: [count]
                additionalProperties: false
                properties:
                  prefix: {type: string}
                  prefix_base64: {type: string}
                  count: {type: integer}
        more: {type: boolean, description: "If true, there are more keys than limit."}
        next_page: {type: string, description: "The query of the request for the next page, as in ?prefix=…. All pages have the same revision."}
        skipped: {type: integer, description: The number of keys whose value is not a JSON object and which where therefore cannot select.}
        hint: {type: string, description: Describes a name in where that no value has.}
        revision: {type: integer, description: The revision of the store.}
    Changes:
      description: The data of an event of /v1/watch.
      type: object
      required: [events, revision]
      additionalProperties: false
      properties:
        reset: {type: boolean, description: "If true, the complete current state follows: discard all keys that earlier events contained."}
        more: {type: boolean, description: "If true, the next event continues the current state."}
        events:
          type: array
          items:
            allOf: [{$ref: "#/components/schemas/Key"}]
            required: [type]
            unevaluatedProperties: false
            properties:
              type: {type: string, enum: [put, delete]}
              change: {type: string, enum: [initial, enter, change, leave], description: "With where: the key matched at the start of the stream, starts to match, still matches, or no longer matches."}
              prev: {$ref: "#/components/schemas/Key", description: The state before the change.}
        revision: {type: integer}
    Transaction:
      type: object
      additionalProperties: false
      properties:
        if: {type: array, items: {$ref: "#/components/schemas/Condition"}, description: All conditions must be true.}
        then: {type: array, items: {$ref: "#/components/schemas/Operation"}, description: The operations if all conditions are true.}
        else: {type: array, items: {$ref: "#/components/schemas/Operation"}, description: The operations if a condition is false.}
    Condition:
      type: object
      description: The key must have all these properties.
      additionalProperties: false
      properties:
        key: {type: string}
        key_base64: {type: string}
        exists: {type: boolean}
        value: {description: "The value. A string is text; any other JSON value is compared as it is written."}
        value_base64: {type: string}
        mod_revision: {type: integer, description: 0 means that the key does not exist.}
        create_revision: {type: integer}
        version: {type: integer}
    Operation:
      type: object
      description: |
        One of put, get, get_prefix, delete and delete_prefix, with the key or the prefix. Keys
        that are not valid UTF-8 use the fields with _base64.
      additionalProperties: false
      properties:
        put: {type: string}
        put_base64: {type: string}
        get: {type: string}
        get_base64: {type: string}
        get_prefix: {type: string}
        get_prefix_base64: {type: string}
        delete: {type: string}
        delete_base64: {type: string}
        delete_prefix: {type: string}
        delete_prefix_base64: {type: string}
        value: {description: "The value of a put. A string is text; any other JSON value is stored as it is written."}
        value_base64: {type: string}
        ttl: {type: string, description: "Delete the key after this time, as in 30s."}
        lease: {type: string, description: The hexadecimal ID of a lease.}
    LogLevel:
      type: object
      required: [level]
      properties:
        level: {type: string, description: "debug, info, warn, error, or a value between them such as info+2."}
    Tokens:
      type: object
      properties:
        tokens: {type: array, items: {$ref: "#/components/schemas/Token"}}
        revision: {type: integer, description: The revision of the store in this response.}
        time_ms: {type: integer, description: The cluster time of this revision.}
    Token:
      type: object
      properties:
        id: {type: string, description: "Start of the secret's SHA-256: 16 hexadecimal digits."}
        sha256: {type: string, description: "SHA-256 of the secret: 64 hexadecimal digits."}
        name: {type: string}
        roles: {type: array, items: {type: string}}
        permissions: {type: array, items: {$ref: "#/components/schemas/Permission"}}
        age_ms: {type: integer, description: The age in cluster time.}
        left_ms: {type: [integer, "null"], description: The remaining lifetime; null if it does not expire.}
        last_used: {type: string, description: "The hour in which this member last received the token (RFC 3339); empty if never since the member started."}
    Permission:
      description: |
        Access to one key, to the keys from key to end (exclusive), or, only in
        requests, to all keys with a prefix. An end that is one zero byte means all
        keys from key on. Keys that are not valid UTF-8 use the fields with _base64.
      type: object
      properties:
        access: {type: string, enum: [read, write, readwrite]}
        key: {type: string}
        key_base64: {type: string}
        end: {type: string}
        end_base64: {type: string}
        prefix: {type: string, description: An empty prefix means all keys.}
        prefix_base64: {type: string}
    Rule:
      description: A permission and its role.
      allOf:
        - {$ref: "#/components/schemas/Permission"}
        - type: object
          properties:
            role: {type: string, description: Empty for a permission of the token itself.}
    Members:
      type: object
      properties:
        members: {type: array, items: {$ref: "#/components/schemas/Member"}}
    Member:
      type: object
      properties:
        id: {type: string}
        name: {type: string, description: Empty until the member has started.}
        learner: {type: boolean, description: Whether the member is a learner.}
        peer_addrs: {type: array, items: {type: string}}
        client_addrs: {type: array, items: {type: string}}
    Autopilot:
      type: object
      properties:
        enabled: {type: boolean}
        voters: {type: integer, description: The target number of voters.}
        dead_after_ms: {type: integer, description: How long a member may be unreachable before it is replaced.}
        leader: {type: string, description: The ID of the leader; empty without one.}
        judgement: {type: array, items: {type: string}, description: "The next action and its reason, or the reason why it is not possible."}
    Reads:
      type: object
      properties:
        leader_reads: {type: boolean, description: "The leader serves reads at the level leader without contacting a quorum."}
        history_ms: {type: integer, description: "The time for which old revisions can be read and watched."}
        history_bytes: {type: integer, description: "The maximum size of the history. If the current keys use more memory, their size is the limit instead."}
    Status:
      type: object
      properties:
        cluster_id: {type: string}
        asked: {type: string, description: The ID of the member that collected the status.}
        leader: {type: string, description: The ID of the leader; empty without one.}
        term: {type: integer}
        health: {$ref: "#/components/schemas/Health"}
        alarms:
          type: array
          items:
            type: object
            properties:
              member: {type: string}
              type: {type: string, enum: [NOSPACE, CORRUPT]}
        members: {type: array, items: {$ref: "#/components/schemas/MemberStatus"}}
    Health:
      type: object
      properties:
        summary: {type: string, description: "For example: 3 of 3 voters, survives 1 failure."}
        next: {type: string, description: The next step; may be empty.}
        notes: {type: array, items: {type: string}, description: Other problems.}
        voters: {type: integer}
        voters_up: {type: integer}
        survives: {type: integer, description: The number of voters that may fail; -1 without a leader.}
        serving: {type: boolean, description: Whether the cluster serves writes and linearizable reads.}
    MemberStatus:
      description: The status of one member.
      allOf:
        - {$ref: "#/components/schemas/Member"}
        - type: object
          properties:
            feature_level: {type: integer, description: "The highest feature level that the program of the member supports; 0 if unknown."}
            answered: {type: boolean, description: "If false, role and the following fields are missing."}
            error: {type: string, description: The reason why the member did not respond.}
            silent_ms: {type: integer, description: The time since another member last received a message from this member.}
            connected: {type: boolean, description: Whether the leader is connected to this member.}
            lag_entries: {type: integer, description: The number of entries that the leader has committed and the member has not applied.}
            lag_ms: {type: integer, description: "The age of the oldest of these entries, with a precision of 0.1 s."}
            round_trip_us: {type: integer, description: The round-trip time from the leader; 0 if unknown.}
            role: {type: string, enum: [leader, follower, learner, candidate, pre-candidate]}
            term: {type: integer}
            committed_index: {type: integer}
            applied_index: {type: integer}
            revision: {type: integer}
            hash: {type: string, description: The state hash at the applied index. It is equal on all members at the same index.}
            version: {type: string}
            up_ms: {type: integer}
            disk:
              type: object
              properties:
                log_write_p99_us: {type: integer, description: "99th percentile of the log write latency in the last minute, interpolated between the bounds of a histogram; 0 without writes."}
                free_bytes: {type: integer, description: "-1 if unknown."}
                full: {type: boolean}
                stalled: {type: boolean}
            memory:
              type: object
              properties:
                state_bytes: {type: integer}
                resident_bytes: {type: integer, description: The memory of the process; -1 if unknown.}
                limit_bytes: {type: integer, description: "The memory limit; 0 if none."}
                used_bytes: {type: integer, description: The memory that counts for the limit.}
                full: {type: boolean, description: Whether all members reject writes that need memory.}
            load: {$ref: "#/components/schemas/Load"}
            wrong:
              type: array
              description: The conditions that affect the member; see /readyz.
              items:
                type: object
                properties:
                  name: {type: string}
                  reason: {type: string}
                  next: {type: string}
                  minor: {type: boolean, description: Whether the member still serves linearizable reads.}
    Load:
      type: object
      description: Counters since the start of the member, whose names end with _total, and current values.
      properties:
        processor_ms_total: {type: integer, description: The CPU time of the process; -1 if unknown.}
        leader_changes_total: {type: integer}
        puts_total: {type: integer, description: The number of puts that the member has applied.}
        deletes_total: {type: integer}
        keys: {type: integer}
        leases: {type: integer}
        watches: {type: integer}
        watch_lag: {type: integer, description: The number of revisions that the slowest watch is behind.}
        waiting_calls: {type: integer, description: Calls that wait for a quorum.}
        peer_queue_bytes: {type: integer, description: Bytes in the send queues to other members.}
        calls_under_way: {type: integer, description: Running calls and streams of clients.}
        connections: {type: integer, description: Client connections.}
        log_writes: {$ref: "#/components/schemas/Latencies"}
        reads: {$ref: "#/components/schemas/Calls"}
        writes: {$ref: "#/components/schemas/Calls"}
    Calls:
      description: Finished calls of the member's clients.
      allOf:
        - {$ref: "#/components/schemas/Latencies"}
        - type: object
          properties:
            failed_total: {type: integer}
    Latencies:
      type: object
      properties:
        count_total: {type: integer}
        sum_us_total: {type: integer}
        cells:
          type: array
          description: The non-empty histogram buckets, in ascending order.
          items:
            type: object
            properties:
              up_to_s: {type: number, description: "The upper bound in seconds; 0 means no bound."}
              count_total: {type: integer}
