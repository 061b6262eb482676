"""Random numbers that are independent of the program's, for choices such as the jitter of a pause.

The functions of the module `random` share one generator with the program. Drawing from it would change the
numbers of a program that has seeded it, and programs with the same seed would all pause for the same time.
The system's generator has no state, so a forked child also gets its own numbers.
"""

from random import SystemRandom
from typing import Final

system_random: Final = SystemRandom()
