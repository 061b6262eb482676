"""All members of an ensemble start before the same linked volume is mounted, as after a power failure."""

import pytest

from tests.support.ensemble.processes import three_members

pytestmark = pytest.mark.slow

NAMES = [f"key-{number}" for number in range(10)]


def file_names(directory):
    """The file `starting` only shows that a start is in progress."""
    return sorted(path.name for path in directory.iterdir() if path.name != "starting")


async def test_all_members_wait_for_an_empty_mount_point_and_keep_their_votes(tmp_path):
    async with three_members(tmp_path) as ensemble:
        async with ensemble.connect() as zk:
            for name in NAMES:
                await zk.create(f"/keys/{name}", make_parents=True)
        await ensemble.until_equal()
        for member in ensemble.ids:
            assert await ensemble.stop(member) == 0
            (tmp_path / str(member) / "server.log").unlink()  # A new member has no vote at first, either.

        directories = [ensemble.data_directory(member) / "coord" for member in ensemble.ids]
        mount_points = [tmp_path / f"volume-{member}" for member in ensemble.ids]
        for directory, mount_point in zip(directories, mount_points, strict=True):
            (directory / "log").rename(mount_point.with_suffix(".unmounted"))
            (directory / "log").symlink_to(mount_point)
            mount_point.mkdir()
        files = list(map(file_names, directories))
        epochs = list(map(ensemble.epochs, ensemble.ids))

        def logs():
            return [ensemble.log(member, 1000) for member in ensemble.ids]

        def all_have_reacted():
            return all("mount the volume" in log or "does not vote" in log for log in logs())

        ensemble.spawn(*ensemble.ids)
        await ensemble.until(all_have_reacted, "each member notices that its log is absent")
        assert list(map(file_names, directories)) == files
        assert list(map(ensemble.epochs, ensemble.ids)) == epochs
        assert not any(map(file_names, mount_points))

        for mount_point in mount_points:
            mount_point.with_suffix(".unmounted").replace(mount_point)
        await ensemble.until_all_serve()
        for member in ensemble.ids:
            async with ensemble.connect(member) as zk:
                assert sorted(await zk.children("/keys")) == NAMES
        assert not any("does not vote" in log for log in logs())
