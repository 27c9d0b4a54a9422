openapi: 3.0.3
info:
  title: attune HTTP gateway
  description: Reads and writes the items of an attune cluster, at the admin address of any controller.
  version: '1'
security:
  - user: []
  - adminToken: []
  - {}
paths:
  /keys/{key}:
    parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/key-encoding'
      - $ref: '#/components/parameters/controller'
    get:
      operationId: getKey
      summary: Read an item
      parameters:
        - $ref: '#/components/parameters/format'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/after'
        - $ref: '#/components/parameters/max-staleness'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
      responses:
        '200': {$ref: '#/components/responses/Item'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/Invalid'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '421': {$ref: '#/components/responses/Misdirected'}
        '503': {$ref: '#/components/responses/Unavailable'}
    head:
      operationId: headKey
      summary: Read the metadata of an item
      parameters:
        - $ref: '#/components/parameters/format'
        - $ref: '#/components/parameters/read'
        - $ref: '#/components/parameters/after'
        - $ref: '#/components/parameters/max-staleness'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
      responses:
        '200': {$ref: '#/components/responses/Metadata'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/Invalid'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '421': {$ref: '#/components/responses/Misdirected'}
        '503': {$ref: '#/components/responses/Unavailable'}
    put:
      operationId: putKey
      summary: Store an item
      parameters:
        - $ref: '#/components/parameters/format'
        - $ref: '#/components/parameters/ttl'
        - $ref: '#/components/parameters/flags'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
      requestBody:
        description: The value itself or, with format=json, a Value. Content-Type is ignored.
        content:
          application/octet-stream: {schema: {type: string, format: binary}}
          application/json: {schema: {$ref: '#/components/schemas/Value'}}
      responses:
        '200': {$ref: '#/components/responses/Written'}
        '400': {$ref: '#/components/responses/Invalid'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '421': {$ref: '#/components/responses/Misdirected'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/OutOfMemory'}
    delete:
      operationId: deleteKey
      summary: Delete an item
      parameters:
        - $ref: '#/components/parameters/If-Match'
      responses:
        '200': {$ref: '#/components/responses/Written'}
        '400': {$ref: '#/components/responses/Invalid'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '421': {$ref: '#/components/responses/Misdirected'}
        '503': {$ref: '#/components/responses/Unavailable'}
components:
  securitySchemes:
    user: {type: http, scheme: basic, description: A user of an auth-file that has the line http.}
    adminToken: {type: http, scheme: bearer, description: The token in admin-token-file.}
  parameters:
    key:
      name: key
      in: path
      required: true
      description: Any 1 to 250 bytes, percent-encoded.
      schema: {type: string}
    key-encoding:
      name: key-encoding
      in: query
      description: The key in the path has this encoding.
      schema: {type: string, enum: [base64url]}
    controller:
      name: controller
      in: query
      description: Execute the request only if the controller has this name.
      schema: {type: string}
    format:
      name: format
      in: query
      description: Whether the body is the value, or a JSON object that contains it.
      schema: {type: string, enum: [raw, json], default: raw}
    read:
      name: read
      in: query
      description: The consistency level of this read; by default that of the keyspace.
      schema: {type: string, enum: [linearizable, sequential, causal, eventual]}
    after:
      name: after
      in: query
      description: Read at least this version of the key.
      schema: {type: string, pattern: '^[0-9]+$'}
    max-staleness:
      name: max-staleness
      in: query
      description: How far the replica may be behind, such as 2s.
      schema: {type: string}
    ttl:
      name: ttl
      in: query
      description: Seconds until the item expires; 0 is never, or the default of the keyspace.
      schema: {type: integer, format: int64, minimum: 0}
    flags:
      name: flags
      in: query
      description: The flags of memcache clients.
      schema: {type: integer, format: int64, minimum: 0, maximum: 4294967295}
    If-Match:
      name: If-Match
      in: header
      description: ETags of which the item must have one, or * if it must exist. A weak ETag never matches.
      schema: {type: string}
    If-None-Match:
      name: If-None-Match
      in: header
      description: On a read, ETags that the client has. On a PUT, * if the item must not exist.
      schema: {type: string}
  headers:
    ETag: {description: The version (cas) in quotes. A DELETE has none., schema: {type: string}}
    Attune-Controller: {description: The controller that received the request., schema: {type: string}}
    Attune-Shard: {description: The shard of the key., schema: {type: integer}}
    Attune-Flags: {description: The flags of the item., schema: {type: integer, format: int64}}
    Attune-TTL: {description: Seconds until the item expires; 0 is never., schema: {type: integer, format: int64}}
    Attune-Stale: {description: Present if the keyspace fell back to a stale read., schema: {type: boolean}}
  responses:
    Item:
      description: The value itself or, with format=json, an Item.
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Attune-Controller: {$ref: '#/components/headers/Attune-Controller'}
        Attune-Shard: {$ref: '#/components/headers/Attune-Shard'}
        Attune-Flags: {$ref: '#/components/headers/Attune-Flags'}
        Attune-TTL: {$ref: '#/components/headers/Attune-TTL'}
        Attune-Stale: {$ref: '#/components/headers/Attune-Stale'}
      content:
        application/octet-stream: {schema: {type: string, format: binary}}
        application/json: {schema: {$ref: '#/components/schemas/Item'}}
    Metadata:
      description: The item exists.
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Attune-Controller: {$ref: '#/components/headers/Attune-Controller'}
        Attune-Shard: {$ref: '#/components/headers/Attune-Shard'}
        Attune-Flags: {$ref: '#/components/headers/Attune-Flags'}
        Attune-TTL: {$ref: '#/components/headers/Attune-TTL'}
        Attune-Stale: {$ref: '#/components/headers/Attune-Stale'}
    Written:
      description: The write is acknowledged.
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Attune-Controller: {$ref: '#/components/headers/Attune-Controller'}
        Attune-Shard: {$ref: '#/components/headers/Attune-Shard'}
      content:
        application/json: {schema: {$ref: '#/components/schemas/Receipt'}}
    NotModified:
      description: The item has an ETag of If-None-Match.
    Invalid:
      description: The key, a parameter, a condition or the body is invalid.
      content: {text/plain: {schema: {type: string}}}
    Unauthorized:
      description: Credentials are missing or wrong.
      content: {text/plain: {schema: {type: string}}}
    Forbidden:
      description: The user or the keyspace does not allow it, a browser sent the write, or the request needs an admin token and none is set.
      content: {text/plain: {schema: {type: string}}}
    NotFound:
      description: There is no such item, or only the placeholder of a lease.
      content: {text/plain: {schema: {type: string}}}
    ConditionFailed:
      description: The condition does not hold. Nothing was changed.
      content: {text/plain: {schema: {type: string}}}
    TooLarge:
      description: The value is larger than max-item-size.
      content: {text/plain: {schema: {type: string}}}
    Misdirected:
      description: The parameter controller names another controller.
      content: {text/plain: {schema: {type: string}}}
    Unavailable:
      description: The request cannot be served now. A write may have been executed.
      content: {text/plain: {schema: {type: string}}}
    OutOfMemory:
      description: The backend has no room for the item.
      content: {text/plain: {schema: {type: string}}}
  schemas:
    Value:
      type: object
      minProperties: 1
      maxProperties: 1
      additionalProperties: false
      properties:
        value: {type: string}
        value_base64: {type: string, format: byte}
    Receipt:
      type: object
      required: [controller, shard]
      properties:
        controller: {type: string}
        shard: {type: integer}
        version: {type: string, description: A DELETE has none.}
    Item:
      type: object
      required: [controller, shard, version, flags, ttl]
      properties:
        controller: {type: string}
        shard: {type: integer}
        version: {type: string}
        flags: {type: integer, format: int64}
        ttl: {type: integer, format: int64}
        stale: {type: boolean}
        value: {type: string, description: The value if it is UTF-8.}
        value_base64: {type: string, format: byte, description: The value otherwise.}
