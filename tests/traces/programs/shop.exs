# Fails in the way that its argument names.
:logger.set_primary_config(:level, :none)
{:ok, bank} = Agent.start(fn -> %{} end)

case System.argv() do
  ["raise"] -> raise ArgumentError, "order 4711 has no amount"
  ["timeout"] -> Agent.get(bank, fn _ -> Process.sleep(:infinity) end, 1)
  ["exit"] -> Agent.get(bank, fn _ -> raise "the bank is closed" end)
end
