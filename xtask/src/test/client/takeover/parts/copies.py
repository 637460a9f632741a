"""A root disk on the source's host, and a volume of a backend that the cell does not have."""

from killer import Killer
from lab import Lab, list_images
from session import Session


def check(lab: Lab) -> None:
    project = lab.create_project("small", root_disk="local", volume_type="archive")
    volume = project.read_state("volume", "data")["id"]
    admin = Session(lab.source.openrc)

    def list_source_data() -> set[str]:
        paths = ("image/v2/images?limit=1000", "volumev3/volumes?all_tenants=1", "volumev3/snapshots?all_tenants=1")
        return {entry["id"] for path in paths for entry in admin.get(path)}

    before = list_source_data()
    lab.start_destination()
    lab.disk_options = ()
    lab.run_phase("prepare")
    old_mark = project.write_mark()

    refused = lab.attempt_phase("cutover", project.name)
    assert refused.returncode != 0 and "--cinder-pool" in refused.stdout + refused.stderr, refused
    assert Session(project.openrc).get(f"compute/servers/{project.server}")["status"] == "ACTIVE"

    lab.disk_options = ("--cinder-pool", "archive=copy")
    lab.cut_over(project)
    project.assert_mark(old_mark)
    project.assert_empty_plan()
    assert list_images(volume) == [f"archive/volume-{volume}"]

    lost_mark = project.write_mark()
    question = lab.attempt_phase("rollback", project.name)
    assert question.returncode != 0, question
    for lost in (volume, project.server):
        assert lost in question.stdout + question.stderr, question
    project.assert_mark(lost_mark)
    lab.roll_back(project)
    project.assert_mark(old_mark)
    project.assert_empty_plan()

    # The first cutover's copies must not be used again.
    mark = project.write_mark()
    Killer(lab, project).finish("cutover", project.name)
    project.cell = lab.cell
    project.assert_mark(mark)
    lab.run_phase("commit", project.name, "--yes")
    lab.assert_committed(project.id)
    project.reboot()
    project.assert_mark(mark)
    assert list_source_data() == before - {volume}, "temporary images or volumes are left in the source"
