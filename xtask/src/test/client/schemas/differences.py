"""The findings that are no faults. Each has its reason."""

import dataclasses


@dataclasses.dataclass(frozen=True)
class Difference:
    """A regular expression for findings with their examples. It applies from the minor version `since`."""

    pattern: str
    reason: str
    since: int = 0


NO_SCHEMA = "Tempest has no schema for this microversion, and Cinder's view adds the attribute"

DIFFERENCES = {
    "compute": [
        Difference(
            r"^GET /os-hypervisors/(detail|{id}): Tempest",
            "Tempest has no schema for 2.88, and Nova's is met",
            since=88,
        ),
        Difference(
            r"^GET /os-migrations: Tempest: the body: has migrations_links",
            "Nova sends it, and Tempest omits it",
            since=59,
        ),
        Difference(
            r"^GET /servers/{id}/migrations: Tempest: migrations: has uuid",
            "Tempest's client skips its schema of 2.59",
            since=59,
        ),
        Difference(
            r": migrations?: has expected_hold_ms",
            "release 0.1.0 has this attribute, and the manual documents it",
            since=23,
        ),
        Difference(
            r"evacuate: Tempest: the body: dict violates type null",
            "Tempest compares 2.2 to 2.9 with 2.14 as strings",
            since=2,
        ),
        Difference(r"/mainstay-protection: has no checked response", "Nova lacks this route, and the gate tests it"),
        Difference(r'rxtx_factor = "0" is refused', "Nova's handler also needs a positive factor"),
        Difference(r"hosts_not_run: str violates format uuid", "Nova's schema is wrong: Nova also lists host names"),
        Difference(
            r"^GET /servers(/detail)?: \w+ = .*Invalid filter field", "Nova's handler refuses these filters too"
        ),
        Difference(
            r"server.networks = \"auto\" .*Multiple possible networks", "Nova also refuses it if there are several"
        ),
    ],
    "volume": [
        Difference(r"Tempest: snapshots?: has group_snapshot_id", NO_SCHEMA, since=14),
        Difference(r"Tempest: snapshots?: has user_id", NO_SCHEMA, since=41),
        Difference(r"Tempest: snapshots?: has consumes_quota", NO_SCHEMA, since=65),
        Difference(r"^PUT /volumes/{id}: Tempest: volume: has cluster_name", NO_SCHEMA, since=61),
        Difference(r"^PUT /volumes/{id}: Tempest: volume: has volume_type_id", NO_SCHEMA, since=63),
        Difference(r"^PUT /volumes/{id}: Tempest: volume: has consumes_quota", NO_SCHEMA, since=65),
        Difference(
            r"^GET /(clusters|default-types|group_types|groups|group_snapshots)(/detail)?: answers 200",
            "these lists are always empty, at all microversions, so that dashboards work",
        ),
        Difference(
            r"^GET /(cgsnapshots|clusters|consistencygroups|default-types|group_types|groups|group_snapshots)(/detail)?: the list is empty",
            "the API reference lists them as always empty",
        ),
        Difference(r"^GET /messages: answers 200", "earlier releases served this list at all microversions"),
        Difference(
            r"^GET /default-types/{id}: (fails with 404|has no checked response)",
            "as in Cinder for a project without a default type",
        ),
        Difference(r"^GET /clusters/{id}: (fails with 404|has no checked response)", "as in Cinder without clusters"),
        Difference(r"^PUT /os-hosts: is neither served", "Cinder's handler fails without a host in the path"),
        Difference(r": (backup|restore) = null is refused with 400", "Cinder's handler fails on null too"),
        Difference(r"volume.size = null is refused with 400", "Cinder's handler also needs a size or a source"),
    ],
}
