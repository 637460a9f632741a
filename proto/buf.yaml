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
