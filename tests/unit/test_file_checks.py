"""`file_checks` tells a missing file from an unreadable one, in the same way with every version of Python."""

from __future__ import annotations

import errno

import pytest

from coord.internal.file_checks import descendants, exists, is_dir, is_file, is_symlink, list_directory
from tests.support.unreadable import failing

CHECKS = (exists, is_dir, is_file, is_symlink)

needs_links = pytest.mark.posix("symbolic links need a privilege")


def answers(path):
    return {check for check in CHECKS if check(path)}


@pytest.fixture
def tree(tmp_path):
    (tmp_path / "log").mkdir()
    for name in ("log/log.2", "log/log.1", "log/.hidden"):
        (tmp_path / name).touch()
    return tmp_path


def test_files_and_directories_are_recognized(tree):
    assert answers(tree / "log") == {exists, is_dir}
    assert answers(tree / "log/log.1") == {exists, is_file}


@pytest.mark.parametrize("name", ["other", "log/log.1/child", "a?b", "a\0b"])
def test_a_path_that_leads_to_no_file_is_missing(tree, name):
    assert answers(tree / name) == set()


@needs_links
def test_a_loop_of_links_is_missing(tree):
    loop = tree / "loop"
    loop.symlink_to(loop)
    assert answers(loop) == {is_symlink}
    assert list_directory(loop) == []


@pytest.mark.parametrize("code", [errno.EIO, errno.EACCES])
def test_other_errors_are_raised(tree, code):
    with failing("stat scandir", tree, code):
        for function in (*CHECKS, list_directory, lambda path: list(descendants(path))):
            with pytest.raises(OSError) as raised:
                function(tree)
            assert raised.value.errno == code


def test_a_listing_is_sorted_and_filtered(tree):
    assert [path.name for path in list_directory(tree / "log")] == [".hidden", "log.1", "log.2"]
    assert list_directory(tree / "log", "log.*") == [tree / "log/log.1", tree / "log/log.2"]
    assert list_directory(tree / "other") == list_directory(tree / "log/log.1") == []


@needs_links
def test_descendants_are_listed_without_following_links(tree):
    (tree / "link").symlink_to(tree / "log")
    assert set(descendants(tree)) == {tree / "link", tree / "log", *(tree / "log").iterdir()}


def test_a_forbidden_subdirectory_is_skipped_but_a_failed_one_is_not(tree):
    with failing("scandir", tree / "log", errno.EACCES):
        assert list(descendants(tree)) == [tree / "log"]
    with failing("scandir", tree / "log", errno.EIO), pytest.raises(OSError):
        list(descendants(tree))
