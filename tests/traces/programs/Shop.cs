// Fails in the way that its argument names.
# : property PublishAot = false
# : property UseAppHost = false
# : property RunAnalyzers = false
static void Charge() =>
    throw new InvalidOperationException("no charge", new TimeoutException("the bank is late"));

if (args[0] == "inner")
  Charge();
Task.WaitAll(Task.Run(Charge), Task.Run(() => int.Parse("CHF")));
