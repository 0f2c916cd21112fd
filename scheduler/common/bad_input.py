"""The exception for invalid user input. Its message gives the file, line, field, value and remedy."""


class BadInput(ValueError):
    """Invalid user input, with its location.

    Attributes
    ----------
    file : str
        The path as the user gave it.
    line : int
        1-based, or 0 for the whole file.
    field, value, remedy : str
        "" if not applicable.
    """

    def __init__(
        self, problem: str, *, file: str = "", line: int = 0, field: str = "", value: str = "", remedy: str = ""
    ) -> None:
        self.problem = problem
        self.file = file
        self.line = line
        self.field = field
        self.value = value[:80]
        self.remedy = remedy
        super().__init__(problem, file, line, field)

    def __str__(self) -> str:
        parts = (self.file, f"line {self.line}" if self.line else "", f"field {self.field}" if self.field else "")
        place = ", ".join(part for part in parts if part)
        got = f", got {self.value!r}" if self.value else ""
        remedy = f"; {self.remedy}" if self.remedy else ""
        return f"{place + ': ' if place else ''}{self.problem}{got}{remedy}"
