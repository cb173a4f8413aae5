"""What the arguments and policies of a quorum queue add up to. The results have the names of arguments."""
from .steps import Table

TYPE, MIN, MAX = RETRY_KEYS = ("x-delayed-retry-type", "x-delayed-retry-min", "x-delayed-retry-max")
# No program outlasts a delay of this length. The referee waits for the end of a shorter one.
LONG_MS = 60_000


def combined(weak: Table, strong: Table) -> Table:
    """Of two numbers the lower one holds, unless it is the -1 that means no limit."""
    numbers = {key: (value, strong[key]) for key, value in weak.items() if key in strong and isinstance(value, int)}
    return weak | strong | {key: max(pair) if min(pair) < 0 else min(pair) for key, pair in numbers.items()}


def is_valid(policy: Table) -> bool:
    kind, low, high = (policy.get(key.removeprefix("x-")) for key in RETRY_KEYS)
    return not (kind not in (None, "disabled") and not low or low and high and high < low)


def resolved(arguments: Table, policy: Table, operator_policy: Table, in_rabbitmq: bool) -> Table:
    if not (policy or operator_policy or in_rabbitmq) or arguments.get("x-queue-type") != "quorum":
        return arguments
    user, operator = ({"x-" + key: value for key, value in one.items()} for one in (policy, operator_policy))
    policies = combined(user, operator)
    if MIN in policies:
        policies[MIN] = max(user.get(MIN, 0), operator.get(MIN, 0))
    settings = combined(arguments, policies)
    if not in_rabbitmq:
        settings |= {key: arguments[key] for key in RETRY_KEYS if key in arguments}
    if MIN in settings and (in_rabbitmq or MIN not in arguments):
        settings.setdefault(MAX, settings[MIN])
    return settings


def has_retries(settings: Table) -> bool:
    return settings.get(TYPE, "disabled") != "disabled" and MIN in settings


def delay_ms(settings: Table, is_failure: bool, failures: int) -> int:
    """Returns how long a requeued message waits. `failures` counts the earlier ones."""
    if not has_retries(settings) or settings[TYPE] == ("returned" if is_failure else "failed"):
        return 0
    delay: int = settings[MIN] * max(1, failures + is_failure)
    return min(delay, int(settings.get(MAX, delay)))
