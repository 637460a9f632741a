"""Each phase finishes although it is killed at every step, and a cutover that was interrupted can be rolled back."""

from killer import Killer, answers_arp, count_guests
from lab import Lab
from processes import attempt

STEPS = {
    "prepare": "read records images addresses",
    "cutover": "check freeze read stage lock stop fence disks verify activate enable",
    "rollback": "check stop disks unfence start verify enable withdraw",
    "commit": "check delete release",
}


def check(lab: Lab) -> None:
    project = lab.create_project("small")
    lab.start_destination()
    killer = Killer(lab, project)

    def finish(phase: str, *words: str) -> None:
        steps = killer.finish(phase, *words)
        assert set(steps) >= set(STEPS[phase].split()), f"{phase} was killed only at {steps}"

    def assert_intact(mark: str) -> None:
        project.assert_mark(mark)
        project.assert_empty_plan()
        assert count_guests(project.server) == 1
        assert answers_arp(project.address) == bool(project.cell)
        lab.assert_healthy()

    finish("prepare")
    mark = project.write_mark()
    finish("cutover", project.name)
    project.cell = lab.cell
    assert_intact(mark)

    mark = project.write_mark()
    finish("rollback", project.name, "--yes")
    project.cell = None
    assert_intact(mark)

    mark = project.write_mark()
    killer.interrupt("verify", "cutover", project.name)
    assert "takeover-interrupted" in attempt(lab.binary, "status", env=lab.variables).stdout
    lab.roll_back(project)
    assert_intact(mark)

    lab.cut_over(project)
    finish("commit", project.name, "--yes")
    lab.assert_committed(project.id)
    assert_intact(mark)
