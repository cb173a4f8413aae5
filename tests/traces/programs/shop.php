<?php
// Fails in the way that its argument names.
match ($argv[1]) {
    'plain' => intdiv(1, 0),
    'previous' => throw new RuntimeException('no charge', 0, new DomainException('card in use')),
    'lines' => throw new RuntimeException("POST /pay resulted in status 503\nThe bank is closed"),
};
