paths:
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
        A missing key has the status 404, also if the request has If-Match.
      parameters:
        - {$ref: "#/components/parameters/AcceptJSON"}
        - {$ref: "#/components/parameters/rev"}
        - {$ref: "#/components/parameters/at"}
        - {$ref: "#/components/parameters/consistency"}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
      responses:
        "200": {$ref: "#/components/responses/Value"}
        "304": {description: "The key has not changed since the revision in If-None-Match.", headers: {ETag: {$ref: "#/components/headers/ETag"}}}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
    put:
      summary: Store the request body as the value of a key.
      parameters:
        - {$ref: "#/components/parameters/ttl"}
        - {$ref: "#/components/parameters/expires"}
        - {$ref: "#/components/parameters/lease"}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
        - {$ref: "#/components/parameters/ValueType"}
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
        changes. The key retains its lease and its expiry time, unless the request sets ttl or lease.
        The patch and the value must be objects. Other patches, such as a JSON Patch, receive the status 415.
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
        incomplete. A list has no ETag.
      parameters:
        - {$ref: "#/components/parameters/key"}
        - {name: prefix, in: query, schema: {type: string}, description: List the keys that start with this text.}
        - {name: delimiter, in: query, schema: {type: string}, description: "List one level: keys that contain the delimiter after the prefix are counted, and listed as one item."}
        - {name: limit, in: query, schema: {type: integer, minimum: 0}, description: The maximum number of items; 0 means no limit.}
        - {name: start-after, in: query, schema: {type: string}, description: List only items that sort after this text.}
        - {name: keys-only, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: List keys without their values.}
        - {name: hide-internal, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: "Omit the keys of locks and queues, and those below _concord/. Not with delimiter."}
        - {name: sizes, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: "Add the field value_bytes to keys and levels. The member reads at most about 20,000 keys and 16 MiB for it; the field is missing in the other items, and with where and keys-only."}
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
            application/json: {schema: {$ref: "#/components/schemas/KeyList"}}
          x-variants:
            application/json: {schema: {}}
            text/plain: {schema: {type: string}}
            application/octet-stream: {schema: {}}
        "304": {description: "The key has not changed since the revision in If-None-Match.", headers: {ETag: {$ref: "#/components/headers/ETag"}}}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
    put:
      summary: Store the request body as the value of the key in the parameter key.
      parameters:
        - {$ref: "#/components/parameters/key"}
        - {$ref: "#/components/parameters/ttl"}
        - {$ref: "#/components/parameters/expires"}
        - {$ref: "#/components/parameters/lease"}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
        - {$ref: "#/components/parameters/ValueType"}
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
        - {name: listed-at, in: query, schema: {type: integer, format: int64, minimum: 0}, description: "With prefix: the revision of a list. If one of the keys was created after it, nothing is deleted, and the status is 412. This needs the permission to read."}
        - {$ref: "#/components/parameters/IfMatch"}
        - {$ref: "#/components/parameters/IfNoneMatch"}
      responses:
        "200": {$ref: "#/components/responses/Deleted"}
        "412": {$ref: "#/components/responses/ConditionFailed"}
        default: {$ref: "#/components/responses/Error"}
  /v1/watch:
    get:
      summary: Stream the changes of keys as server-sent events.
      description: |
        The stream contains the changes of all keys and prefixes in the parameters; without
        them, the changes of all keys. Each event contains all changes of one revision. Its ID
        is REVISION@CLUSTER. Browsers send the last ID when they reconnect, and then miss no change
        and receive none twice, also on another member. An event without data only advances
        the ID. After an error, the last event has the type "failed" and contains the error.
        An ID of another cluster causes a reset with initial, and otherwise the error OTHER_CLUSTER.

        With digest, the stream continues after an ID only if the client's copy of the keys equals
        those of the member: at this ID or, if it is compacted, now. Otherwise it starts with a reset.
        The digest is the SHA-256 hash of the SHA-256 hashes of all keys, in the order of their bytes.
        The hash of a key covers four big-endian numbers of 64 bits (the length of the key in bytes,
        create_revision, mod_revision, and the lease or 0), and then the key and the value.

        With authentication, this route also accepts the login token in the cookie "token".
      parameters:
        - {name: prefix, in: query, schema: {type: array, items: {type: string}}, description: Watch the keys that start with this text. The parameter can be repeated.}
        - {name: key, in: query, schema: {type: array, items: {type: string}}, description: Watch this key. The parameter can be repeated.}
        - {name: where, in: query, schema: {type: string}, description: "Send only changes of keys that match this expression before or after the change, as in role == \"web\"."}
        - {name: changed, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: Skip writes of an identical value.}
        - {name: initial, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: "Send the current keys first, unless the stream continues after an ID whose changes are still available."}
        - {name: prev, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: Include the previous state of each key.}
        - {name: keys-only, in: query, allowEmptyValue: true, schema: {type: string, enum: ["", "true", "false"]}, description: Send the changes without their values.}
        - {name: interval, in: query, schema: {type: string}, description: "Send at most one event in this time, as in 1s; at most 10s. The event contains the last change of each key, for up to 1,000 keys and 64 KiB of keys. It needs keys-only, and excludes where and prev."}
        - {$ref: "#/components/parameters/heartbeat"}
        - {name: after, in: query, schema: {type: [string, integer], minimum: 0}, description: Continue after this ID or revision. The header Last-Event-ID has priority.}
        - {name: digest, in: query, schema: {type: string, pattern: "^[0-9a-fA-F]{64}$"}, description: "The digest of the client's copy of the keys. It needs initial, and excludes where, changed and keys-only."}
        - {name: Last-Event-ID, in: header, schema: {type: string}, description: Continue after this ID. Browsers set this header when they reconnect.}
      responses:
        "200":
          description: Each event contains the schema Changes as JSON.
          content:
            text/event-stream: {schema: {type: string, contentMediaType: text/event-stream, contentSchema: {$ref: "#/components/schemas/Changes"}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/openapi.yaml:
    get:
      summary: Get this description.
      responses:
        "200": {description: This description., content: {application/yaml: {schema: {}}}}
components:
  headers:
    ETag: {description: "The revision of the last change of the key, in quotes.", schema: {type: string, pattern: "^\"[0-9]+\"$"}}
  parameters:
    key: {name: key, in: query, schema: {type: string}, description: The key.}
    rev: {name: rev, in: query, schema: {type: integer, format: int64, minimum: 0}, description: "Read at this revision; 0 means the latest. If it is compacted, the read uses the history, and the header Concord-History-Gap names each range of revisions in which keys with a lease or TTL can be missing."}
    at: {name: at, in: query, schema: {type: string}, description: "Read the state at this time: a duration before now, as in 90s, or a time, as in 2026-01-31T12:00:00Z. Without the history, the state can be a few seconds older."}
    ttl: {name: ttl, in: query, schema: {type: string}, description: "Delete the key after this time, as in 30s, unless it is written again."}
    expires: {name: expires, in: query, schema: {type: integer, format: int64, minimum: 1}, description: "Delete the key at this cluster time, which is the field expires of a read. The request also needs ttl with the time that remains."}
    lease: {name: lease, in: query, schema: {type: string}, description: Attach the key to the lease with this hexadecimal ID.}
    AcceptJSON: {name: Accept, in: header, required: true, schema: {type: string, enum: [application/json]}, description: "Without this header, the response is the raw value."}
    ValueType: {name: Content-Type, in: header, required: true, schema: {type: string, enum: [application/vnd.concord.value+json]}, description: "Without this header, the body is stored as it is."}
    IfMatch: {name: If-Match, in: header, schema: {type: string}, description: "Continue only if the key has one of these ETags, or * if it exists."}
    IfNoneMatch: {name: If-None-Match, in: header, schema: {type: string}, description: "Continue only if the key has none of these ETags, or * if it does not exist."}
  requestBodies:
    Value:
      description: The value in a JSON object. With any other Content-Type, the body itself is the value.
      content:
        application/vnd.concord.value+json: {schema: {$ref: "#/components/schemas/Value"}}
      x-variants: {"*/*": {schema: {}}}
    MergePatch:
      required: true
      description: A JSON merge patch.
      content:
        application/merge-patch+json: {schema: {}}
        application/json: {schema: {}}
        application/x-www-form-urlencoded: {schema: {}}
  responses:
    Value:
      description: "The value, or a JSON object if the request has \"Accept: application/json\"."
      headers: {ETag: {$ref: "#/components/headers/ETag"}}
      content:
        application/json: {schema: {$ref: "#/components/schemas/SingleKey"}}
      x-variants:
        text/plain: {schema: {type: string}}
        application/json: {schema: {}}
        application/octet-stream: {schema: {}}
    Written:
      description: Done. The status 201 means that the key did not exist.
      headers: {ETag: {$ref: "#/components/headers/ETag"}}
      content:
        application/json:
          schema: {type: object, required: [revision], additionalProperties: false, properties: {revision: {type: integer, format: int64}}}
    Deleted:
      description: Done.
      content:
        application/json:
          schema: {type: object, required: [deleted, revision], additionalProperties: false, properties: {deleted: {type: integer}, revision: {type: integer, format: int64}}}
    ConditionFailed:
      description: A condition is false. Nothing was done.
      headers: {ETag: {$ref: "#/components/headers/ETag"}}
      content:
        application/json: {schema: {$ref: "#/components/schemas/Error"}}
  schemas:
    SingleKey:
      description: "The response to a request for one key with \"Accept: application/json\"."
      allOf: [{$ref: "#/components/schemas/Key"}]
      required: [revision]
      unevaluatedProperties: false
      properties:
        revision: {type: integer, format: int64, description: The revision of the store.}
        expires: {type: integer, format: int64, description: "The cluster time at which the key expires, in milliseconds. It is missing if the key has no TTL, or if a member is too old for the parameter expires."}
    KeyList:
      description: The response to a request for several keys.
      type: object
      required: [keys, revision]
      additionalProperties: false
      properties:
        keys:
          type: array
          items: {$ref: "#/components/schemas/ListItem"}
        more: {type: boolean, description: "If true, there are more keys than limit."}
        next_page: {type: string, description: "The query of the request for the next page, as in ?prefix=…. All pages have the same revision."}
        hidden: {type: integer, description: The number of keys that hide-internal has omitted before the first key of the next page.}
        skipped: {type: integer, description: The number of keys whose value is not a JSON object and which where therefore cannot select.}
        hint: {type: string, description: Describes a name in where that no value has.}
        revision: {type: integer, format: int64, description: The revision of the store.}
    Changes:
      description: The data of an event of /v1/watch.
      type: object
      required: [events, revision]
      additionalProperties: false
      properties:
        reset: {type: boolean, description: "If true, the complete current state follows: discard all keys that earlier events contained."}
        more: {type: boolean, description: "If true, the next event continues the current state."}
        omitted: {type: integer, description: "With interval: the number of further changes, which the stream does not send."}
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
        revision: {type: integer, format: int64}
