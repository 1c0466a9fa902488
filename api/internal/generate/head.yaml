openapi: 3.1.0
info:
  title: Concord
  license: {name: Apache-2.0, identifier: Apache-2.0}
  description: |
    Concord's own API for keys, leases, locks, queues, services and the cluster. Every member serves it on its
    client port, together with etcd's gRPC API and JSON gateway. Members forward changes
    to the leader.

    IDs are hexadecimal strings. The names of durations end with _ms or _us, the
    names of sizes with _bytes. An empty request body is equal to {}. Unknown fields are
    rejected. The routes for keys also reject unknown parameters.

    Revisions are below 2^53, and therefore exact in JavaScript. The field content of a request
    or response describes its JSON form. The extension x-variants has the same structure, and
    lists the forms that a header or a parameter selects: raw values, text and event streams.

    A JSON body is rejected if it repeats a name in an object, or contains invalid UTF-8 or
    an unpaired surrogate such as \ud800. A body with a Content-Encoding such as gzip
    receives the status 415. If-Match and If-None-Match apply to requests for one key in
    /v1/keys. Other requests with these headers receive the status 400, except reads with
    ETags in If-None-Match.

    A cluster that is created again repeats revisions. To exclude this, send the cluster_id
    of GET /v1/cluster/status in the header Concord-Cluster. A member of another cluster
    then responds with the status 409, and does nothing.

    If authentication is enabled, every request needs the header Authorization with
    "Bearer " and a token: an access token, or a login token of etcd's method
    Authenticate (POST /v3/auth/authenticate). Browsers can use the cookie of POST /v1/login
    instead. A client certificate is also accepted, except from pages of other sites.
    Every user may make requests that only read, but keys need
    a permission. Changes of the cluster need the role root or concord:cluster. Changes of
    access tokens need the role root or concord:auth.
servers:
  - url: "{scheme}://{address}"
    description: Any member.
    variables:
      scheme: {default: http, enum: [http, https]}
      address: {default: "127.0.0.1:2379"}
security: [{token: []}, {certificate: []}, {}]
components:
  securitySchemes:
    token: {type: http, scheme: bearer, description: An access token or a login token.}
    certificate: {type: mutualTLS, description: A client certificate whose common name is a user.}
  parameters:
    RequestID:
      name: Concord-Request-ID
      in: header
      schema: {type: string, pattern: "^[A-Za-z0-9_-]{16,64}:[1-9][0-9]{0,17}$"}
      description: |
        CLIENT:NUMBER. A process chooses CLIENT at random, and numbers its requests from 1. A
        repeated request receives the first result on any member, and is not executed again.
        The results of the 64 highest numbers are retained for five minutes.
    RequestIDInQuery:
      name: request-id
      in: query
      schema: {type: string}
      description: Like the header Concord-Request-ID.
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      schema: {type: string, minLength: 1, maxLength: 255}
      description: |
        Like Concord-Request-ID, with a random text for each request. It applies to one method
        and URL. A member accepts 1,000 keys of a user in five minutes.
    Fence:
      name: Concord-Fence
      in: header
      schema: {type: string}
      description: The field fence of a lock or a claimed job. After its loss, the write fails with LOCK_LOST.
  responses:
    Error:
      description: |
        The request had no effect, unless the field outcome is
        unknown. Status codes: 400 invalid request, 401 not authenticated, 403 no
        permission, 404 not found, 405 wrong method, 409 not possible in the current
        state, 413 request too large, 415 unsupported format of the body, 422 reused
        request ID, 429 too many
        requests, 501 not supported by this member, 503 no quorum.
      content:
        application/json: {schema: {$ref: "#/components/schemas/Error"}}
