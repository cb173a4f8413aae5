# Fails in the way that its argument names.
begin
  { 'EUR' => 1 }.fetch('CHF')
rescue KeyError => e
  abort e.full_message(highlight: true) if ARGV[0] == 'colour'
  raise ARGV[0] == 'cause' ? ArgumentError.new('no charge') : e
end
