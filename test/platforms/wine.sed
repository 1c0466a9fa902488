# Adapts the tutorial to the program for Windows under Wine.

# On Windows, echo is no program.
s/-- echo "([^"]*)"/-- cmd \/c echo \1/

# Wine has another name for the time zone.
s/ UTC / GMT /

# In a terminal, Wine draws the spaces of a table as movements of the cursor, and breaks lines after 80 columns.
s/^\$ concord (cluster status|service ls web)$/& | cat/
s/^\$ (concord (dev|history) )/$ stty cols 200 rows 200 <\&1; \1/
