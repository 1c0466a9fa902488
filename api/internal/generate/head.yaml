openapi: 3.1.0
info:
  title: Concord
  description: |
    Concord's own API for keys, locks, services and the cluster. Every member serves it on its
    client port, together with etcd's gRPC API and JSON gateway. Members forward changes
    to the leader.

    IDs are hexadecimal strings. The names of durations end with _ms or _us, the
    names of sizes with _bytes. An empty request body is equal to {}. Unknown fields are
    rejected. The routes for keys also reject unknown parameters.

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
components:
  responses:
    Error:
      description: |
        The request had no effect, unless the message states that the result is
        unknown. Status codes: 400 invalid request, 401 not authenticated, 403 no
        permission, 404 not found, 405 wrong method, 409 not possible in the current
        state, 413 request too large, 415 unsupported format of the body, 429 too many
        requests, 501 not supported by this member, 503 no quorum.
      content:
        application/json: {schema: {$ref: "#/components/schemas/Error"}}
