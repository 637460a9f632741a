# Prometheus alert rules for Mainstay; see operator/monitoring.md in the manual.
# Every control host reports the whole cell, so each rule aggregates. The label `cell` comes from service discovery.
groups:
  - name: mainstay
    rules:
      - alert: MainstayTenantsAffected
        expr: |
          max by (cell, kind, subject) (
            mainstay_problem_subjects{kind=~"server-lost|server-down|server-crash-loop|volume-down|router-down|balancer-down|port-down"}
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Tenants are affected: {{ $labels.kind }} {{ $labels.subject }}"
          description: "It does not serve, because of the cell. `mainstay status` begins with its name, project, cause and fix."
          runbook_url: "file:///usr/share/doc/mainstay/operator/troubleshooting.md#{{ $labels.kind }}"

      - alert: MainstayControlPlaneUnreachable
        expr: |
          (count by (cell) (up{job="mainstay"}) unless count by (cell) (mainstay_store_available))
          or absent(up{job="mainstay"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No control host of the cell {{ $labels.cell }} delivers metrics"
          description: "All control hosts are down, or Prometheus cannot reach them or is refused. Other problems go unnoticed."
          runbook_url: "file:///usr/share/doc/mainstay/operator/troubleshooting.md#metrics-are-missing"

      - alert: MainstayScrapeFailing
        expr: |
          max by (cell, process) (up{job="mainstay"}) == 0
          unless on (cell, process)
          label_replace(mainstay_problem_subjects{kind="node-in-maintenance"}, "process", "$1", "subject", "(.*)")
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.process }}"
          description: "The process is down, or its metrics port is blocked. Prometheus' list of targets shows the error."
          runbook_url: "file:///usr/share/doc/mainstay/operator/troubleshooting.md#metrics-are-missing"

      # A partitioned control host reports every node as down, so a node that another one sees does not count.
      - alert: MainstayNodeDown
        expr: |
          max by (cell, node) (label_replace(mainstay_problem_subjects{kind="node-down"}, "node", "$1", "subject", "agent/(.*)"))
          unless on (cell, node) mainstay_node_up == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Node {{ $labels.node }} is down"
          description: "Its agent is not running, or does not answer. `mainstay status` shows the evidence and the affected servers."
          runbook_url: "file:///usr/share/doc/mainstay/operator/troubleshooting.md#node-down"

      - alert: MainstayNodeCannotStartGuests
        expr: |
          max by (cell, node) (
            label_replace(mainstay_problem_subjects{kind="node-cannot-start-guests"}, "node", "$1", "subject", "agent/(.*)")
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Node {{ $labels.node }} cannot start guests"
          description: "Its self-check fails, so it gets no new servers. `mainstay status` shows QEMU's error."
          runbook_url: "file:///usr/share/doc/mainstay/operator/troubleshooting.md#node-cannot-start-guests"

      - alert: MainstayEtcdMemberDown
        expr: |
          max by (cell, member) (label_replace(mainstay_problem_subjects{kind="etcd-member-down"}, "member", "$1", "subject", "(.*)"))
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The etcd member {{ $labels.member }} is down"
          description: "A control host gets no answer from it. The cell accepts no changes without a majority of the members."
          runbook_url: "file:///usr/share/doc/mainstay/operator/troubleshooting.md#etcd-member-down"

      - alert: MainstayCriticalProblem
        expr: |
          max by (cell, kind, subject) (
            mainstay_problem_subjects{severity="critical", kind!~"server-lost|server-down|server-crash-loop|volume-down|router-down|balancer-down|port-down|node-down|node-cannot-start-guests|etcd-member-down"}
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.kind }}: {{ $labels.subject }}"
          description: "Tenants are affected, or one more failure would affect them. `mainstay status` shows the cause and the fix."
          runbook_url: "file:///usr/share/doc/mainstay/operator/troubleshooting.md#{{ $labels.kind }}"

      - alert: MainstayProblem
        expr: |
          max by (cell, kind, subject) (mainstay_problem_subjects{severity="warning"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }}: {{ $labels.subject }}"
          description: "It needs a repair, but not at once. `mainstay status` shows the cause and the fix."
          runbook_url: "file:///usr/share/doc/mainstay/operator/troubleshooting.md#{{ $labels.kind }}"

      - alert: MainstayCapacityLow
        expr: |
          max by (cell, zone, class) (mainstay_allocated_resources{class=~"VCPU|MEMORY_MB|DISK_GB"})
          / max by (cell, zone, class) (mainstay_capacity_resources) > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.class }} is allocated in the zone {{ $labels.zone }}"
          description: "New servers may find no host, and the servers of a failed node may not fit elsewhere."
          runbook_url: "file:///usr/share/doc/mainstay/operator/troubleshooting.md#capacity-is-low"
