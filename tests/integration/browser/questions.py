"""Answers and records the browser's native confirmation dialogs."""

from __future__ import annotations

from typing import Any


class Questions:
    """Handles the browser's native confirmation dialogs. A test that expects one sets `answer`."""

    def __init__(self) -> None:
        self.answer: bool | None = None
        self.asked: list[str] = []
        self.unexpected: list[object] = []

    def reply(self, dialog: Any) -> None:
        self.asked.append(dialog.message)
        if self.answer is None:
            self.unexpected.append(dialog.message)
        (dialog.accept if self.answer else dialog.dismiss)()
