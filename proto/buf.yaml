version: v2
modules:
  - path: .
lint:
  use:
    - STANDARD
    - COMMENT_MESSAGE
    - COMMENT_SERVICE
    - COMMENT_RPC
    - COMMENT_ENUM
  # Some methods keep a released name, which is on the wire. Their messages have the standard term.
  ignore_only:
    RPC_REQUEST_STANDARD_NAME: &released_methods
      - mainstay/agent/v1/agent.proto
      - mainstay/coordinator/v1
      - mainstay/liveness/v1/liveness.proto
    RPC_RESPONSE_STANDARD_NAME: *released_methods
    # Hundreds of fields repeat these names, so they are short.
    PACKAGE_VERSION_SUFFIX: &options
      - mainstay/redaction.proto
    ENUM_VALUE_PREFIX: *options
    ENUM_ZERO_VALUE_SUFFIX: *options
breaking:
  use:
    - WIRE_JSON
  # Names are not on the wire. They are kept only where clients see them: as JSON, or in the policy protocol.
  ignore_only:
    FIELD_SAME_NAME: &binary
      - mainstay/agent
      - mainstay/backup
      - mainstay/compute
      - mainstay/config
      - mainstay/coordinator
      - mainstay/health
      - mainstay/identity
      - mainstay/image
      - mainstay/join
      - mainstay/liveness
      - mainstay/maintenance
      - mainstay/members
      - mainstay/network
      - mainstay/once
      - mainstay/placement
      - mainstay/reservation
      - mainstay/store
      - mainstay/upgrade
      - mainstay/volume
      - mainstay/work
    FIELD_SAME_JSON_NAME: *binary
    ENUM_VALUE_SAME_NAME: *binary
